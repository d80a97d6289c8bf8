// Package shop handles the commands of the checkout saga, receives the payment provider's webhooks, and tells customers
// where their orders are.
//
//	s := shop.Register(app)
//	http.Handle("POST "+shop.WebhookPath, s.Webhooks(secret))
//
// A command or webhook takes effect once, even if it arrives again. The saga calls the provider itself.
package shop
