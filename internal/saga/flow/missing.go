package flow

// CodeReturned is the code with which a dispatcher returns a command to its saga, because no process has the handler.
// The command is not cancelled, and a process that has the instance's version sends it again. The code is stored.
const CodeReturned = HandlerMissing

// RetryPolicies is implemented by a [Machine] whose commands have retry policies.
type RetryPolicies interface {
	// RetryOf returns the policy with which a command of the instance is sent again.
	RetryOf(i *Instance, o Origin) Retry
}
