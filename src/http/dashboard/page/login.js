// Logging in: at the identity provider, or with a token.

import { call, hasToken, setToken, textOf } from "./api.js";
import { html, useEffect, useState } from "./libraries.js";
import { Dialog, closeButton, submitted } from "./parts.js";

/** @typedef {{name?: string, provider?: string, notice?: string}} Who */

/** What the page must remember while the browser is at the provider. */
const BEGUN = "muster-login";
const EXPIRED = "Your login has expired.";
const redirect = location.origin + location.pathname;

async function goToProvider() {
  const { url, ...begun } = await call("authorize", { redirect });
  sessionStorage.setItem(BEGUN, JSON.stringify({ ...begun, hash: location.hash }));
  location.assign(url);
}

/** Completes the login, if the browser has come back from the provider. */
async function comeBack() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has("state")) return;
  const { state, verifier, hash = "" } = JSON.parse(sessionStorage.getItem(BEGUN) ?? "{}");
  sessionStorage.removeItem(BEGUN);
  history.replaceState(null, "", redirect + hash);
  dispatchEvent(new Event("hashchange"));
  if (answer.get("state") !== state) throw new Error("This tab did not begin that login.");
  if (answer.has("error")) throw new Error(`The provider has refused the login: ${answer.get("error_description") ?? answer.get("error")}`);
  setToken((await call("session", { redirect, verifier, code: answer.get("code") })).session);
}

/**
 * @param {string} [notice]
 * @returns {Promise<Who>}
 */
async function whoAmI(notice) {
  const { name, provider, status } = await call("user").catch(() => ({}));
  if (status !== 401 || !hasToken()) return { name, provider, notice };
  setToken("");
  return { provider, notice: EXPIRED };
}

/** @returns {[Who | undefined, (who: Who) => void]} */
export function useLogin() {
  const [who, setWho] = useState(/** @type {Who | undefined} */ (undefined));
  useEffect(() => {
    comeBack().then(() => undefined, textOf).then(whoAmI).then(setWho);
    addEventListener("unauthorized", () => hasToken() && whoAmI().then(setWho));
  }, []);
  return [who, setWho];
}

/** @param {{who: Who, onChange: (who: Who) => void}} props */
export function Login({ who, onChange }) {
  const [isOpen, setOpen] = useState(false);
  const [error, setError] = useState("");
  const logIn = async (/** @type {Record<string, string>} */ { token }) => {
    setToken(token);
    const answer = await call("user").catch((refusal) => ({ error: textOf(refusal) }));
    if (answer.name) onChange(answer);
    else setToken("");
    setError(answer.error ?? "");
    setOpen(!answer.name);
  };
  const fail = (/** @type {unknown} */ refusal) => onChange({ ...who, notice: textOf(refusal) });
  const logOut = () => call("logout", {}).catch(() => undefined).then(() => {
    setToken("");
    location.reload();
  });
  if (who.name) return html`<span id="user">${who.name} ${hasToken() && html`<button id="logout" onClick=${logOut}>Log out</button>`}</span>`;
  // Anyone on the way could read a token.
  if (!window.isSecureContext) return html`<span id="user" class="faint">read-only</span>`;
  return html`<button id="login" onClick=${() => (who.provider ? goToProvider().catch(fail) : setOpen(true))}>Log in</button>
    ${who.provider && html`<button id="use-token" onClick=${() => setOpen(true)}>Use a token</button>`}
    ${isOpen && html`<${Dialog} title="Log in" onClose=${() => setOpen(false)}><form onSubmit=${submitted(logIn)}>
      <p>Actions, pods and logs use your rights on the hub. The token is kept until you close this tab.</p>
      <label>Token <input name="token" type="password" required autocomplete="off" /></label>
      <p class="faint">It is the one in your kubeconfig, or one from <code>kubectl create token</code>.</p>
      ${error && html`<p class="error" role="alert">${error}</p>`}
      <div class="buttons">${closeButton("Cancel")}<button class="primary">Log in</button></div>
    </form><//>`}`;
}
