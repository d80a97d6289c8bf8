// Package handling holds what a dispatcher shares with the handler of a command. It must travel in the context, because
// the bus and its middleware lie between the dispatcher and the user's handler.
package handling

import (
	"context"
	"math"
	"sync"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

// MaxNote is the length in bytes at which a note is cut.
const MaxNote = 1000

// Command describes the command that a dispatcher runs.
type Command struct {
	Progress *Progress
	Undone   UndoStatus // zero unless the command is an undo
}

// UndoStatus tells whether the command that is being undone took effect.
type UndoStatus struct{ Done, Known bool }

type key struct{}

// With returns the context for the handler of c.
func With(ctx context.Context, c Command) context.Context { return context.WithValue(ctx, key{}, c) }

// Of returns the zero value unless a dispatcher runs a command under ctx.
func Of(ctx context.Context) Command {
	c, _ := ctx.Value(key{}).(Command)
	return c
}

// Progress holds the values that a handler has last reported.
type Progress struct {
	mu       sync.Mutex
	fraction float64
	note     string
	changed  bool
}

// Set clamps fraction to the range 0 to 1, and truncates note.
func (p *Progress) Set(fraction float64, note string) {
	if math.IsNaN(fraction) {
		fraction = 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fraction, p.note, p.changed = min(max(fraction, 0), 1), safetext.Truncate(note, MaxNote), true
}

// Take returns the latest values, and reports whether they have changed since the previous call.
func (p *Progress) Take() (fraction float64, note string, changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed, p.changed = p.changed, false
	return p.fraction, p.note, changed
}

// MarkChanged makes Take report a change again, after its values could not be stored.
func (p *Progress) MarkChanged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed = true
}

// Last returns the latest values.
func (p *Progress) Last() (fraction float64, note string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fraction, p.note
}
