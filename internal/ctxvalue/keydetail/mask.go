package keydetail

// Mask leaves parts of a command's payload out of the comparison that follows the reuse of its key. It is not stored
// with the command. The zero value compares everything.
//
// A bus.Command embeds a Mask, so that [SetMask] and its relatives work without an exported field of the command.
type Mask struct {
	apply func(payload any) any
	data  []byte
}

func (m *Mask) keyMask() *Mask { return m }

// Masked is a *bus.Command.
type Masked interface{ keyMask() *Mask }

// SetMask gives c a function that returns a copy of a payload without the parts to leave out. apply may be nil.
func SetMask(c Masked, apply func(payload any) any) { *c.keyMask() = Mask{apply: apply} }

// MaskOf returns the function that was passed to [SetMask], or nil.
func MaskOf(c Masked) func(payload any) any { return c.keyMask().apply }

// SetMaskedData records the encoding of the masked payload, for a queue, which cannot encode it.
func SetMaskedData(c Masked, data []byte) { c.keyMask().data = data }

// MaskedData returns the bytes that were passed to [SetMaskedData], or nil.
func MaskedData(c Masked) []byte { return c.keyMask().data }
