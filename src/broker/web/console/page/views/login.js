// The login of a closed broker, with the users and tokens that Kafka clients have.

import { fetchAnswer, loadSession, Refusal, reasonOf, session } from "../lib/api.js";
import { html, useLayoutEffect, useState } from "../lib/html.js";
import { Field } from "../ui/change.js";
import { button, notice } from "../ui/parts.js";

export const brand = () =>
  html`<div class="brand"><img src="console/icon.svg" alt="" width="22" height="22" />Ottla</div>`;

export function Login() {
  const [withToken, setWithToken] = useState(false);
  const [user, setUser] = useState("");
  const [secret, setSecret] = useState("");
  const [failure, setFailure] = useState("");
  useLayoutEffect(() => document.querySelector("input")?.focus(), [withToken]);

  /** @param {Event} event */
  async function logIn(event) {
    event.preventDefault();
    try {
      await fetchAnswer("POST", "api/session", withToken ? { token: secret.trim() } : { user, password: secret });
      await loadSession();
      if (!session.get()?.user) setFailure("The browser did not keep the cookie. Allow cookies for this address.");
    } catch (error) {
      const wrong = withToken ? "The broker does not accept this token." : "The user or the password is wrong.";
      setFailure(error instanceof Refusal && error.status === 401 ? wrong : reasonOf(error));
    }
  }
  return html`
    <main class="login">
      ${brand()}
      <div><h1>Log in</h1><p class="quiet">as one of this broker's users</p></div>
      <form class="stack" onSubmit=${logIn}>
        ${!withToken && html`<${Field} label="User" value=${user} set=${setUser} autocomplete="username" />`}
        <${Field} label=${withToken ? "OAuth token" : "Password"} type="password" value=${secret} set=${setSecret}
          autocomplete=${withToken ? "off" : "current-password"} />
        ${failure && notice("bad", "Not logged in.", failure)}
        <button class="primary">Log in</button>
        ${button(withToken ? "Use a password" : "Use a token", () => setWithToken(!withToken), { look: "plain" })}
      </form>
    </main>`;
}
