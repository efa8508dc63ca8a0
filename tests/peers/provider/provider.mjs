#!/usr/bin/env node
// provider.mjs PORT DIR REDIRECT: an OpenID Connect provider on loopback, with DIR/id.crt and DIR/id.key.
//
// Everyone may log in, and NAME@TEAM has the role TEAM. Its tokens last 35 s, so a session renews them
// after 5 s. POST /issue signs any claims, as the provider of a CI does. POST /dismiss removes all users.

import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { argv } from "node:process";
import { json } from "node:stream/consumers";
import Provider from "oidc-provider";

const [port, dir, redirect] = argv.slice(2);
let hasUsers = true;
const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [{ client_id: "muster", token_endpoint_auth_method: "none", redirect_uris: [redirect], grant_types: ["authorization_code", "refresh_token"] }],
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  claims: { email: ["email"], profile: ["realm_access"] },
  conformIdTokenClaims: false,
  features: { devInteractions: { enabled: false } },
  clientBasedCORS: () => true,
  issueRefreshToken: () => true,
  ttl: { IdToken: 35 },
  findAccount: (_, email) => (hasUsers ? { accountId: email, claims: () => ({ sub: email, email, realm_access: { roles: [email.split("@")[1]] } }) } : undefined),
});

provider.use(async (context, next) => {
  const { path, query, req, res } = context;
  if (path === "/issue") {
    const token = new provider.IdToken({}, { client: await provider.Client.find("muster") });
    for (const [name, value] of Object.entries(await json(req))) token.set(name, value);
    context.body = { token: await token.issue({ use: "idtoken", expiresAt: Math.floor(Date.now() / 1000) + 600 }) };
  } else if (path === "/dismiss") {
    hasUsers = false;
    context.body = {};
  } else if (!path.startsWith("/interaction/")) {
    await next();
  } else if (query.email) {
    const grant = new provider.Grant({ accountId: query.email, clientId: "muster" });
    grant.addOIDCScope("openid email profile");
    context.redirect(await provider.interactionResult(req, res, { login: { accountId: query.email }, consent: { grantId: await grant.save() } }));
  } else {
    context.body = '<form id="account"><input name="email"></form>';
  }
});

createServer({ cert: readFileSync(`${dir}/id.crt`), key: readFileSync(`${dir}/id.key`) }, provider.callback()).listen(Number(port), "127.0.0.1");
