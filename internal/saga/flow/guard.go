package flow

// ReadGuard is called before a function of a definition that may only read the state, and done is called after it.
// function is a description, such as `If of step "pay"`.
type ReadGuard func(function string, state any) (done func())

// Guardable is a machine that has such functions. Package sagatest uses it.
type Guardable interface {
	// Guarded returns a copy of the machine that calls guard around each of them.
	Guarded(guard ReadGuard) Machine
}
