package projection

import "slices"

// HandlerTypes returns the stored event types for which a [Runner] calls the handlers of p. Such handlers can send
// messages and commands. The result is nil for a [View], an inline projection or an invalid definition.
func HandlerTypes(p Definition) []string {
	if d, err := p.define(); err == nil && d.table == nil && !d.inline {
		return slices.Clone(d.types)
	}
	return nil
}
