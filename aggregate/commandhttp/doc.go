// Package commandhttp serves commands and queries as a JSON API, using only net/http. It handles idempotency keys,
// optimistic concurrency, queued commands, read-your-writes and load shedding through HTTP headers.
//
// # Add routes
//
// Create an [API] on the App's bus. Then add a route for each command with [Command], and for each read with [Query].
//
//	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: authenticate})
//	if err != nil {
//		return err
//	}
//	commandhttp.Command(api, "PUT /seats/{seat}", commandhttp.Endpoint[Reserve]{
//		To:      func(r *http.Request, _ Reserve) string { return r.PathValue("seat") },
//		IfMatch: commandhttp.Optional,
//	})
//	commandhttp.Query(api, "GET /seats/{seat}", commandhttp.Read[aggregate.Loaded[Seat]]{
//		Load: func(ctx context.Context, r *http.Request) (aggregate.Loaded[Seat], error) {
//			return seats.Load(ctx, r.PathValue("seat"))
//		},
//		Version:  func(s aggregate.Loaded[Seat]) eventstore.Version { return s.Version },
//		SQLReads: commandhttp.NoSQL,
//	})
//	server := &http.Server{Addr: "localhost:8080", Handler: api, ReadHeaderTimeout: 5 * time.Second, WriteTimeout: time.Minute}
//	server.RegisterOnShutdown(api.Close)
//	return app.Run(ctx, daybook.Serve(server))
//
// # Use with another router
//
// [API.Middleware] gives the same keys and tokens to the handlers of any router, and [API.Problem] maps their errors.
//
// # Headers
//
//   - Idempotency-Key makes a command safe to retry. A duplicate gets the first response. See [KeyHeader].
//   - If-Match: "v7" executes a command only if its stream is at version 7. See [Precondition].
//   - Prefer: respond-async queues a command and responds with 202 and a URL to poll. See [Command] and [New].
//   - Consistency-Token is returned by commands. A client that sends back the newest reads all its writes. See [TokenHeader].
//
// # Guarantees
//
//   - A command takes effect once per idempotency key. After a 500 or 503, the client can safely retry with the same key.
//   - A request that gets a 4xx has no effect, except that a refusal by the domain is stored under its key.
//   - A request that Config.Gate rejects does no work, and its body is not read.
//   - A running command gets Config.Grace to finish after its client disconnects.
//   - Clients see the text of refusals and validation errors. The text of an internal error goes only to the log, and the
//     value of a panic appears in neither.
//   - Body size, upload time, waiting requests and event streams are all bounded. See [Config].
//
// # Errors
//
// Error responses are RFC 9457 problem details. [Problems] lists the built-in types and their statuses, and
// [NewProblems] adds types for your domain's errors.
package commandhttp
