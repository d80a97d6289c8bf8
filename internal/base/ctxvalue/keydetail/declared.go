package keydetail

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/command/refusals"
)

// maxFailures bounds the errors that one handler's calls leave in a [Declared]. It keeps the first ones and the latest.
const maxFailures = 100

// Declared tells the bus what no stored outcome records of a handler's calls: the code of a refusal, and their effects.
// It is safe for concurrent use.
type Declared struct {
	mu       sync.Mutex
	latest   refusal
	failures []error
	effect   refusals.Effect
}

type refusal struct {
	err  error
	code string
}

// update changes the Declared of the handler of ctx. Outside a handler it does nothing.
func update(ctx context.Context, change func(*Declared)) {
	if c, _ := ctx.Value(contextKey{}).(command); c.Declared != nil {
		c.Declared.mu.Lock()
		defer c.Declared.mu.Unlock()
		change(c.Declared)
	}
}

// Declare records that a call in the handler of ctx was refused with err, which has the code. Outside a handler it does
// nothing.
func Declare(ctx context.Context, err error, code string) {
	update(ctx, func(d *Declared) { d.latest = refusal{err, code} })
}

// NoteCall records the effect and the error of a call in the handler of ctx. err may be nil.
func NoteCall(ctx context.Context, effect refusals.Effect, err error) {
	update(ctx, func(d *Declared) {
		if effect.NeedsUndo() && d.effect != refusals.Evident {
			d.effect = effect
		}
		if err != nil {
			d.failures = append(d.failures[:min(len(d.failures), maxFailures-1)], err)
		}
	})
}

// NoteWrite records that the handler of ctx has written something, unless err is set.
func NoteWrite(ctx context.Context, err error) {
	if err == nil {
		NoteCall(ctx, refusals.Evident, nil)
	}
}

// CodeOf returns the code of the latest refusal if err matches it, and otherwise "".
func (d *Declared) CodeOf(err error) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if errors.Is(err, d.latest.err) {
		return d.latest.code
	}
	return ""
}

// FromCall reports whether one of the handler's calls has returned err.
func (d *Declared) FromCall(err error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.failures, func(failure error) bool { return errors.Is(failure, err) })
}

// Effect returns the most likely effect of the handler's calls, if one needs an undo.
func (d *Declared) Effect() refusals.Effect {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.effect
}
