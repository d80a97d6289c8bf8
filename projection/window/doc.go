// Package window aggregates events by key and event time, such as revenue per hour or failed payments per card in ten
// minutes. [New] returns an ordinary projection, with tokens, rebuilds and a page in the console:
//
//	revenue := window.New(window.Config[int64]{
//		Name: "revenue", Version: 1, Events: events, Windows: window.Tumbling(time.Hour), MaxDelay: time.Minute,
//		Folds: []window.Fold[int64]{window.On(
//			func(e projection.Event[Paid]) (string, time.Time) { return e.Payload.Shop, e.Payload.At },
//			func(sum int64, e projection.Event[Paid]) (int64, error) { return sum + e.Payload.Cents, nil })},
//	})
//	app.Project(revenue)
//
// Read the windows with [View.Range] or [View.Find], or react to them with [Config.OnFire].
//
// The watermark is the highest event time minus [Config.MaxDelay]. A window fires when the watermark reaches its end. A
// later event still corrects its row, and fires it again within [Config.Lateness]. To keep the rows of closed windows as
// they are, set [Config.Late] to [Freeze].
//
// Results depend only on the log, not on the worker's clock, batch sizes or restarts. An event that keeps failing
// therefore stops the projection instead of becoming a dead letter. See docs/guides/windows.md.
package window
