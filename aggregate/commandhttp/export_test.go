package commandhttp

// AsWaitError lets the tests of responses fail a wait as a read model does.
var AsWaitError = asWaitError
