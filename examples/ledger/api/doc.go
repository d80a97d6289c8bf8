// Package api serves the ledger as a JSON API over HTTP. Entries and accounts are read from the event log. Balances,
// statements and searches use read models, which another process updates. Package commandhttp defines the request
// handling and most status codes.
//
//	handler, err := api.New(api.Config{Bus: app.Bus(), Book: ledger, Store: store, DB: pool})
//	err = (&http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}).ListenAndServe()
//
// The routes are:
//
//	POST /entries                   post an entry: {"date", "description", "postings": [{"account", "amount", "commodity"}], "key"}
//	POST /entries/{key}/reversal    reverse an entry: {"date"}
//	GET  /entries/{key}             the current state of an entry
//	POST /accounts                  open an account, with If-None-Match: *: {"name", "neverBelowZero"}
//	PUT  /accounts/{name}           change an account's terms, with If-Match: {"neverBelowZero"}
//	GET  /accounts/{name}           the current state of an account
//	GET  /accounts/{name}/statement an account's statement: ?month=2025-01&known-at=2025-02-03T09:30:00Z
//	GET  /search                    the entries whose description matches: ?q=rent&limit=20&after=CURSOR
//	GET  /balances                  all non-zero balances
//	GET  /balances/{account}        one account's balances; empty for an unknown account
//	GET  /operations/{id}           the status of a queued command, as JSON or an event stream
//	GET  /problems                  the problem types
//	GET  /healthz                   200 while the process is running
//	GET  /readyz                    200 if the store can append and read, otherwise 503
//	GET  /openapi.yaml              the OpenAPI document; see [Description]
//
// Amounts are strings such as "-12.50", because many clients parse JSON numbers as floats.
//
// # Idempotency keys and entry keys
//
// Every command needs an Idempotency-Key header, and takes effect once per key. The optional "key" field is different:
// it is the caller's own reference for an entry, of at most 200 bytes. A value of 64 hexadecimal digits becomes the entry
// key unchanged, and any other value is hashed. Without it, the entry key derives from the caller and the
// Idempotency-Key.
//
// # Reading your writes
//
// The response to a command has a Consistency-Token header. A read of balances that sends one or more tokens waits until
// the read model includes those writes, whichever process handled them. "?wait=" or "Prefer: wait=" (in whole seconds)
// sets the timeout. The default is 2 s and the maximum 30 s. A read without a token never waits. Entries and accounts are
// always current.
//
// After the timeout, the response is 503 with Retry-After and the read model's lag. With "Prefer: handling=lenient", it
// is 200 with the stale balances. Such a response has "Preference-Applied: handling=lenient", a [LagHeader], and a
// "stale" field in its body.
//
// # Callers
//
// There is no authentication: any client can post under any caller name. A reverse proxy should set [CallerHeader].
// Idempotency keys, operations and queue shares are scoped by caller. In [PriorityHeader], urgencies 0 and 1 are critical
// if the caller is identified, and 5 to 7 are bulk.
//
// # Guarantees
//
//   - An entry is stored atomically, and only once per idempotency key and per entry key.
//   - A request that got 503 can be repeated unchanged. Repeating a refused command returns the same refusal.
//   - A read includes the writes that its tokens cover, unless it is marked as stale.
//   - Every error response, except from /readyz, is an RFC 9457 problem with a cause and a remedy.
//   - Logs and 5xx responses never contain posted data.
//
// # Errors
//
// The ledger adds these problem types to those of package commandhttp:
//
//	404 no-entry, no-account    the entry or account does not exist
//	409 reversed                the entry was already reversed
//	409 name-used               the "key" belongs to a different entry
//	422 rule                    the request is invalid in any state; the "rule" field names the rule
//	422 long-statement          the statement has more than 10,000 lines
//	422 not-open, below-zero, too-many-digits, other-terms    an account refuses the command
package api
