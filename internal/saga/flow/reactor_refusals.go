package flow

// RefusableStep is the step of a reactor's command whose trigger ignores refusals. Its other commands have none. It is stored.
const RefusableStep = "refusable"

// RefusalRemedy ends the text about a refused command of a reactor.
const RefusalRemedy = "if refusals are normal, write saga.When(f).IgnoreRefusals(), or saga.IgnoreRefusals(definition) for a CallOn"

// IgnoresRefusalOf reports whether a reactor takes the refusal of a command with this step for a normal result.
func (p Parts) IgnoresRefusalOf(step string) bool { return p.IgnoresRefusals || step == RefusableStep }
