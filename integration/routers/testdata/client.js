const tokens = new Set()
const lanes = Array.from({length: 6}, () => Promise.resolve())

// request is fetch for a client that reads its own writes.
export function request(url, options) {
  if ((options?.method ?? "GET") == "GET") return send(url, options)
  const response = lanes.shift().then(() => send(url, options))
  lanes.push(response.catch(() => {}))
  return response
}

async function send(url, options) {
  const sent = [...tokens]
  const headers = new Headers(options?.headers)
  if (sent.length > 0) headers.set("Consistency-Token", sent.join(","))
  const response = await fetch(url, {...options, headers})
  const token = response.headers.get("Consistency-Token")
  if (token) {
    sent.forEach(covered => tokens.delete(covered))
    tokens.add(token)
  }
  return response
}
