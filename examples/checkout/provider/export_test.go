package provider

import "context"

// Percentile lets tests pick an order that gets a particular script.
var Percentile = percentile

// Book stores a charge without an HTTP request, and returns its outcome.
func Book(p *Provider, ctx context.Context, key string, c Charge) (string, error) {
	b, err := p.charge(ctx, key, c)
	return b.outcome, err
}
