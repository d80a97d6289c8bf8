// Package provider stands for another service in the programs of the upgrade tests. A test sets its answers in the table
// moods, and reads what it was asked in the table calls.
package provider

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
)

// Tables creates the provider's tables.
const Tables = `
CREATE TABLE IF NOT EXISTS public.moods (target text PRIMARY KEY, mood text);
CREATE TABLE IF NOT EXISTS public.calls (id serial, target text, n int, key text, process text, outcome text DEFAULT 'running')`

// Provider records every call. The row of a target in the table moods makes its calls hang, fail or be refused.
type Provider struct {
	Pool *pgxpool.Pool
	// Process names the caller in the table calls.
	Process string
}

// Mood returns the answer for a target, which is "ok" unless the test has set another.
func (p Provider) Mood(ctx context.Context, target string) (mood string, err error) {
	err = p.Pool.QueryRow(ctx, `SELECT coalesce((SELECT mood FROM public.moods WHERE target = $1), 'ok')`, target).Scan(&mood)
	return mood, err
}

// Call makes call number n of a target. key is the idempotency key of a saga's call, and otherwise empty. Call panics if
// it cannot record the call.
func (p Provider) Call(ctx context.Context, target string, n int, key string) error {
	outcome, err := p.record(ctx, target, n, key)
	if err != nil {
		panic(err)
	}
	switch err := errors.New(outcome); outcome {
	case "interrupted":
		return ctx.Err()
	case "busy":
		return bus.RetryAfter(500*time.Millisecond, err)
	case "broken":
		return bus.Permanent(err)
	case "refuse":
		return bus.Refuse("refused", err)
	}
	return nil
}

func (p Provider) record(ctx context.Context, target string, n int, key string) (outcome string, err error) {
	const begin = `INSERT INTO public.calls (target, n, key, process) VALUES ($1, $2, $3, $4) RETURNING id`
	steady := context.WithoutCancel(ctx)
	var id int
	if err := p.Pool.QueryRow(steady, begin, target, n, key, p.Process).Scan(&id); err != nil {
		return "", err
	}
	for poll := time.Tick(50 * time.Millisecond); ; <-poll {
		if outcome, err = p.Mood(steady, target); err != nil {
			return "", err
		} else if outcome != "hang" {
			break
		} else if ctx.Err() != nil {
			outcome = "interrupted"
			break
		}
	}
	_, err = p.Pool.Exec(steady, `UPDATE public.calls SET outcome = $2 WHERE id = $1`, id, outcome)
	return outcome, err
}
