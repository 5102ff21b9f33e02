// What a page can try with the routes of actions.

/**
 * Returns whether a request with the token has succeeded.
 * @param {string} url
 * @param {string} secret
 */
async function post(url, secret) {
  const request = { method: "POST", headers: { Authorization: `Bearer ${secret}` } };
  return fetch(url, request).then((answer) => answer.ok, () => false);
}

/** @param {string} action @param {Record<string, string>} fields */
function submit(action, fields) {
  const form = Object.assign(document.createElement("form"), { action, method: "post" });
  for (const [name, value] of Object.entries(fields)) form.append(Object.assign(document.createElement("input"), { name, value }));
  document.body.appendChild(form).submit();
}

/** @param {string} src */
function frame(src) {
  return new Promise((resolve) => {
    document.body.append(Object.assign(document.createElement("iframe"), { src, onload: () => resolve(null) }));
  });
}
