// Reads the status in the ways that a page has.
const url = `${location.origin}/v1/status`;
/** @param {RequestInit} [options] */
const read = async (options) => (await fetch(url, { cache: 'no-store', ...options })).text();
/** @param {string} text */
const script = (text) => URL.createObjectURL(new Blob([text]));
const ways = {
  fetch: () => read(),
  empty: () => read({ headers: { 'Accept-Language': '' } }),
  keepalive: () => read({ keepalive: true, mode: 'no-cors', credentials: 'omit' }),
  deleted: async () => {
    const request = new Request(url, { headers: { 'Accept-Language': 'en' } });
    request.headers.delete('Accept-Language');
    return (await fetch(request)).text();
  },
  xhr: () => {
    const request = new XMLHttpRequest();
    request.open('GET', url, false);
    request.setRequestHeader('Accept-Language', '');
    request.send();
    return request.responseText;
  },
  frame: () => new Promise((resolve) => {
    const frame = Object.assign(document.createElement('iframe'), { src: url });
    frame.onload = () => resolve(frame.contentDocument?.body.textContent);
    document.body.append(frame);
  }),
  worker: () => new Promise((resolve) => {
    const worker = new Worker(script(`fetch('${url}').then((it) => it.text()).then(postMessage)`));
    worker.onmessage = (message) => resolve(message.data);
  }),
};

/** Returns the text of each answer. */
function readInAllWays() {
  return Promise.all(Object.entries(ways).map(async ([name, way]) => [name, await way()])).then(Object.fromEntries);
}
