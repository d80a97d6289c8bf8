// Package console is a web interface for inspecting and operating a Daybook application.
//
//	ui, err := console.New(app, console.Config{Authorize: authorize})
//	if err != nil {
//		return err
//	}
//	defer ui.Close()
//	mux.Handle("/ops/", ui)
//
// Mount it at any path that ends in a slash. All links are relative, so [net/http.StripPrefix] and proxies that rewrite
// the path need no configuration. The command `daybook console` serves the same pages without the application's code.
//
// # Access
//
// An [Authorizer] identifies the user of every request. A [Viewer] reads, and an [Operator] can also run actions. Each action needs a
// confirmation and a reason, which is recorded with the user's name. Seeing payloads is a separate permission.
//
// # Limits
//
// The console opens at most three database connections, in addition to the App's. A statement may take five seconds and
// a request ten. Behind a connection pooler, only the request's limit applies. Above 64 concurrent requests, the console
// responds with status 503.
package console
