package keydetail

import "context"

// Fence returns an error if the queued command that is being executed may no longer write.
type Fence func(context.Context) error

// CheckFence calls the fence of ctx, if there is one. Call it just before a write.
func CheckFence(ctx context.Context) error {
	if fence := fenceFrom(ctx); fence != nil {
		return fence(ctx)
	}
	return nil
}

func fenceFrom(ctx context.Context) Fence {
	c, _ := ctx.Value(contextKey{}).(command)
	return c.fence
}
