// Package window aggregates events by key and event time, such as revenue per hour or failed payments per card in ten
// minutes. [New] returns an ordinary projection, with tokens, rebuilds and a page in the console.
//
// The watermark is the highest event time minus [Config.MaxDelay]. A window fires when the watermark reaches its end.
// A later event corrects it within [Config.Lateness], and is otherwise stored as a [LateEvent].
// Imported history is not late; see [Config.HistoryAge].
//
// Results depend only on the log, not on the worker's clock, batch sizes or restarts. An event that keeps failing
// therefore stops the projection instead of becoming a dead letter. See docs/guides/windows.md.
package window
