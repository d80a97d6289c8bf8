package flow

import "github.com/daybook-go/daybook/internal/privacy/personal"

// DelayedCommand is a state that holds an encoded command, which is encrypted separately.
type DelayedCommand interface {
	CommandData() []byte
	WithCommandData([]byte) DelayedCommand
}

// CheckCopies reports a personal value that a reaction copied to an untagged field of its state or commands.
func CheckCopies(event, state any, commands []Command) error {
	outputs := append(make([]any, 0, 4), state)
	for _, c := range commands {
		outputs = append(outputs, c.Payload)
	}
	return personal.CheckCopies(event, outputs...)
}
