package instrument

import "context"

// Env is the environment that an App gives to its workers. It travels in their context, because the Run methods of
// components take nothing else. [ForBus] also sets it for a request.
type Env struct {
	// Hooks is nil if the App has no telemetry.
	Hooks *Hooks
	// Pool is the workers' *service.Pool. This package cannot name that type, because domains must not import pgx.
	Pool any
}

type envKey struct{}

// WithEnv returns a context that carries env.
func WithEnv(ctx context.Context, env Env) context.Context {
	return context.WithValue(ctx, envKey{}, env)
}

// EnvFrom returns the environment of ctx, and reports whether it has one.
func EnvFrom(ctx context.Context) (Env, bool) {
	env, ok := ctx.Value(envKey{}).(Env)
	return env, ok
}

// From returns the hooks of a worker's context, or nil.
func From(ctx context.Context) *Hooks {
	env, _ := EnvFrom(ctx)
	return env.Hooks
}
