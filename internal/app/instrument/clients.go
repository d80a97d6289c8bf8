package instrument

import "context"

// Judge knows which errors of commands are the client's mistakes, such as those that an API answers with a status of 4xx.
type Judge interface {
	BlamesClient(ctx context.Context, err error) bool
}

type judgeKey struct{}

// WithJudge returns the context in which an API sends a command.
func WithJudge(ctx context.Context, j Judge) context.Context {
	return context.WithValue(ctx, judgeKey{}, j)
}

// BlamesClient asks the judge of ctx. It reports false if there is none.
func BlamesClient(ctx context.Context, err error) bool {
	j, ok := ctx.Value(judgeKey{}).(Judge)
	return ok && j.BlamesClient(ctx, err)
}
