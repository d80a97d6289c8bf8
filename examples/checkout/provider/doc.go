// Package provider simulates a payment provider as an HTTP service, and contains its client. Like a real provider, the
// service declines cards, times out, and sends webhooks late or twice.
//
//	p, err := provider.Open(ctx, pool, provider.Config{Webhook: "http://127.0.0.1:8080/webhooks/payments"})
//	server := &http.Server{Handler: p.Handler()}
//	err = p.Run(ctx) // sends the webhooks
//
//	client := provider.NewClient(url, 30*time.Second)
//	err = client.Take(ctx, key, provider.Charge{Order: "812", Account: "ann", Card: "visa", Cents: 9000})
//	refund, err := client.Refund(ctx, "undo:"+key, key)
//
// The provider stores its records in the schema payment_provider, so they survive a restart of the program.
//
// # Guarantees
//
//   - A charge is identified by its idempotency key. Once it was attempted, repeating the key gives the same outcome
//     and takes no more money.
//   - If a refund arrives before its charge, the charge is refused with status 409.
//   - A charge is refunded at most once, however many refunds are requested.
//   - A webhook reports that money was taken. Webhooks are retried until acknowledged, so they arrive at least once,
//     in any order.
//
// # Simulated faults
//
// The card selects the outcome, like the test cards of real providers:
//
//   - [CardDeclined] is declined.
//   - [CardSilent] always times out, and the second timeout is final. For half of the orders the money is taken
//     anyway, and the webhook is sent only after the refund.
//   - Any other card is charged. For one order in ten the provider is busy at first, and asks for a retry after a
//     second. Some webhooks arrive twice, late or before the response. A few requests time out although the money was
//     taken.
//
// A hash of the order ID and Config.Seed selects the affected orders, so the faults are reproducible.
package provider
