package projection

type Runner = runner

var (
	NewRunner = internals{}.NewRunner
	Install   = internals{}.Install
	Check     = internals{}.Check
	ForStore  = internals{}.ForStore
	Inspect   = internals{}.Inspect
)
