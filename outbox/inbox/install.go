package inbox

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// consumerKind is the kind of an inbox in the consumer registry.
const consumerKind = "inbox"

// shape describes the settings that must not change after the inbox is registered. The text is stored and compared.
func (c Config) shape() string {
	mode := "chain"
	if c.Mode == Latest {
		mode = "latest"
	}
	return fmt.Sprintf("%s, %d partitions", mode, c.Partitions)
}

// install registers the inbox, or checks that it matches its existing registration. It creates no tables.
func (in *Inbox) install(ctx context.Context, db *pgxpool.Pool) error {
	missing, err := pgsql.MissingTable(ctx, db, in.cfg.Schema, "inbox_versions")
	if err != nil {
		return fmt.Errorf("inbox: check %s: %w", in.ref, err)
	}
	if missing != "" {
		return &NotInstalledError{Inbox: in.ref.Name, Schema: in.cfg.Schema}
	}
	want := registry.Spec{Kind: consumerKind, Fingerprint: in.cfg.shape(), Segments: 1, Partitions: in.cfg.Partitions}
	have, err := registry.Ensure(ctx, db, registry.Ref(in.ref), want)
	if err != nil {
		return fmt.Errorf("inbox: register %s: %w", in.ref, err)
	}
	if have.Kind != consumerKind || have.Fingerprint != want.Fingerprint {
		return &ShapeError{Inbox: in.ref.Name, Version: in.ref.Version, Have: have.Kind + ": " + have.Fingerprint, Want: consumerKind + ": " + want.Fingerprint}
	}
	return nil
}
