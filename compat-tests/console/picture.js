// Makes docs/console.png, the picture in README: `node picture.js`.
// The font is that of Debian's package fonts-inter.

import { cleanUp, ROOT, startBroker } from "./broker.js";
import { visit } from "./browser.js";
import { openShop } from "./shop.js";

try {
  const broker = await startBroker();
  await openShop(broker, 1);
  const visitor = await visit(broker.url, { viewport: { width: 1120, height: 540 }, deviceScaleFactor: 2 });
  await visitor.open("flow");
  await visitor.sees("invoices", ".flow a.bad");
  await visitor.page.screenshot({ path: `${ROOT}docs/console.png`, fullPage: true });
  visitor.assertNoFaults();
} finally {
  await cleanUp();
}
