package commandhttp

// These names let the tests of responses fail a wait as a read model does.
type (
	SetAsideError = setAsideError
	StoppedError  = stoppedError
)
