// A value that several components follow.

import { useLayoutEffect, useState } from "./html.js";

/**
 * @template T
 * @param {T} value
 */
export function shared(value) {
  /** @type {Set<(change: object) => void>} */
  const followers = new Set();
  return {
    get: () => value,
    /** @param {T} next */
    set(next) {
      value = next;
      for (const follower of followers) follower({});
    },
    /** A hook: returns the value, and renders the component again when it changes. */
    use() {
      const [, follower] = useState({});
      useLayoutEffect(() => {
        followers.add(follower);
        return () => followers.delete(follower);
      }, []);
      return value;
    },
  };
}
