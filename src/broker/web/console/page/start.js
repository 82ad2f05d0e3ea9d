// Asks for the first data while the browser still loads the views.

import { askAhead } from "./lib/api.js";
import { route } from "./lib/route.js";

askAhead("session").then(
  (session) => {
    if (!session.user) return;
    askAhead("cluster");
    if ((route.get().path[0] || "overview") === "overview") askAhead("overview");
  },
  () => {},
);
