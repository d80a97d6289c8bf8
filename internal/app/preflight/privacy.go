package preflight

import (
	"context"
	"fmt"
	"os"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/erasing"
)

// checkKMS refuses personal fields without a source of keys. A start fails on that when it opens the keys.
func checkKMS(_ context.Context, in input, _ *outcome) error {
	if in.Program.NeedsKeys && in.Privacy.KMS == nil && os.Getenv(privacy.KeysetEnv) == "" {
		return fmt.Errorf("%w: set Config.Privacy.KMS or %s", privacy.ErrNoKeys, privacy.KeysetEnv)
	}
	return nil
}

// lostTagFindings reports the fields that another release encrypts and this one does not, and keeps them from being stored.
func lostTagFindings(ctx context.Context, in input) ([]Finding, error) {
	if in.refused { // the check of stored data names them, unless this is a rollback
		return nil, nil
	}
	scopes, err := in.Scopes()
	if err != nil {
		return nil, err
	}
	return in.Records(in.Pool).LostTags(ctx, in.Accept, scopes...)
}

// erasureFindings reports personal data that remains after an erasure.
func erasureFindings(ctx context.Context, in input) ([]Finding, error) {
	return erasing.New(in.Pool, in.Schema).Findings(ctx)
}
