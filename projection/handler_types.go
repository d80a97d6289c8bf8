package projection

import "slices"

// HandlerTypes returns the stored event types for which a [Runner] calls the handlers of p, which can send messages and
// commands. It returns nil for a [View], an inline projection and an invalid definition.
func HandlerTypes(p Definition) []string {
	if d, err := p.define(); err == nil && d.table == nil && !d.inline {
		return slices.Clone(d.types)
	}
	return nil
}
