package preflight

import (
	"context"
)

func undeclaredTagFindings(ctx context.Context, in input) ([]Finding, error) {
	admin := in.Program.Tags(in.Pool, in.Schema)
	found, err := admin.Undeclared(ctx)
	return append(found, admin.Omitted()...), err
}

func duplicateFindings(ctx context.Context, in input) ([]Finding, error) {
	return in.Program.Tags(in.Pool, in.Schema).Duplicated(ctx)
}

// checkNewTags computes the tags and unique keys that Migrate would add to the stored events.
func checkNewTags(ctx context.Context, in input, out *outcome) (err error) {
	out.newKeys, err = in.Program.Tags(in.Pool, in.Schema).CheckInstall(ctx)
	return err
}
