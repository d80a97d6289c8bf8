package keydetail

import (
	"bytes"

	"github.com/daybook-go/daybook/internal/base/forms"
)

// Mask leaves parts of a command's payload out of the comparison that follows the reuse of its key. It is not stored
// with the command. The zero value compares everything.
//
// A bus.Command embeds a Mask, so that [SetMask] and its relatives work without an exported field of the command.
type Mask struct {
	apply func(payload any) any
	// compared describes the masked payload of the command whose data is prepared.
	compared forms.Encodings
	prepared []byte
}

func (m *Mask) keyMask() *Mask { return m }

// Masked is a *bus.Command.
type Masked interface{ keyMask() *Mask }

// SetMask gives c a function that returns a copy of a payload without the parts to leave out. apply may be nil.
func SetMask(c Masked, apply func(payload any) any) { *c.keyMask() = Mask{apply: apply} }

// MaskOf returns the function that was passed to [SetMask], or nil.
func MaskOf(c Masked) func(payload any) any { return c.keyMask().apply }

// SetCompared records the encodings of the masked payload, for a queue, which cannot encode it. data is that of c.
func SetCompared(c Masked, data []byte, compared forms.Encodings) {
	c.keyMask().prepared, c.keyMask().compared = data, compared
}

// Compared returns the encodings that were passed to [SetCompared] for data, or else data alone.
func Compared(c Masked, data []byte) forms.Encodings {
	if m := c.keyMask(); m.prepared != nil && bytes.Equal(m.prepared, data) {
		return m.compared
	}
	return forms.Encodings{Data: data}
}
