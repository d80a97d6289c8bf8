package refusals

// Effect says what is known of the effects that a handler had before its command was refused. A saga decides by it
// whether to undo the step, or to ask an operator. Its values are stored.
type Effect string

// The effects, from the least likely.
const (
	// NoEffect means that only a decision has run, or that the handler has said so with bus.Refuse.
	NoEffect Effect = ""
	// Possible means that the handler has refused without saying whether it had an effect.
	Possible Effect = "possible"
	// Evident means that the handler has written something, or has marked its error with bus.Permanent.
	Evident Effect = "evident"
)

// The effects of a command that its saga closed before it had a result. Only a flow closes a command that needs an undo
// without sending one, so nothing else acts on them.
const (
	// Unknown means that another dispatcher may have begun the command.
	Unknown Effect = "unknown"
	// Interrupted means that an attempt has failed, or that a dispatcher has died which may have begun the command.
	Interrupted Effect = "interrupted"
)

// NeedsUndo reports whether the step of the command is to be undone.
func (e Effect) NeedsUndo() bool { return e == Possible || e == Evident }
