package keydetail

import (
	"context"
	"errors"
	"sync/atomic"
)

// Declared tells the bus the code of a refusal that no stored outcome records. It is safe for concurrent use.
type Declared struct{ latest atomic.Pointer[refusal] }

type refusal struct {
	err  error
	code string
}

// Declare records that a call in the handler of ctx was refused with err, which has the code. Outside a handler it does
// nothing.
func Declare(ctx context.Context, err error, code string) {
	if c, _ := ctx.Value(contextKey{}).(command); c.declared != nil {
		c.declared.latest.Store(&refusal{err, code})
	}
}

// CodeOf returns the code of the latest refusal if err matches it, and otherwise "".
func (d *Declared) CodeOf(err error) string {
	if latest := d.latest.Load(); latest != nil && errors.Is(err, latest.err) {
		return latest.code
	}
	return ""
}
