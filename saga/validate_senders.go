package saga

import (
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

const callsOutRemedy = "register it with daybook.Command or daybook.Transaction if its handler only appends; otherwise pass bus.CallsOut() " +
	"to daybook.Handle, and let the handler refuse with bus.Refuse if it has had no effect, and with bus.Permanent if it may have had one"

// checkEffects refuses a process or flow that can send a command whose handler may have undeclared effects. A flow does
// not declare its commands, so it can send any. A reactor and a delayed command undo nothing, and may send all commands.
func (c *validator) checkEffects(v flow.Parts, sender Sender) {
	checker, ok := sender.(flow.EffectChecker)
	if !ok {
		return
	}
	undeclared := checker.Undeclared()
	switch m := v.Machine.(type) {
	case *processMachine:
		for _, s := range v.Sends {
			if name, ok := undeclared[s.Payload]; ok {
				c.addError(m.pathOf(s.Step), callsOutRemedy, "field %s sends the command %q, whose type does not declare that its handler calls out", s.Field, name)
			}
		}
	case *flowMachine:
		for _, name := range slices.Sorted(maps.Values(undeclared)) {
			c.addError("", callsOutRemedy, "a flow can send any command, and the type of %q does not declare that its handler calls out", name)
		}
	}
}
