// Package shop handles the commands of the checkout saga and receives the payment provider's webhooks. Most commands
// go directly to an aggregate. The payment commands call the provider first.
//
//	s := shop.Register(app, provider.NewClient(url, 30*time.Second))
//	http.Handle("POST "+shop.WebhookPath, s.Webhooks(secret))
//
// # Guarantees
//
//   - A command takes effect once, even if it is executed again. A charge uses the command's ID as its idempotency key.
//     A refund uses "undo:" followed by that ID, so repeated compensations make one refund.
//   - A webhook takes effect once. Its event has the charging command's ID as its causation ID, so the saga can match
//     the event to the right attempt.
//
// A provider timeout is a transient error. The dispatcher retries the command with the same ID a few times, and then
// gives up. The outcome of the charge is then unknown, so the saga refunds it.
package shop
