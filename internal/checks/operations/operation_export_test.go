package operations

import (
	"bytes"
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

// exportAndImport does what `daybook export` and `daybook import` do for each database, and starts the shop on the copies.
var exportAndImport = operation{
	name: "export and import",
	run: func(ctx context.Context, t *tenant) error {
		t.stop()
		copies := databases{}
		for name := range t.shops {
			copies[name] = newDatabase(t.T)
		}
		if t.shards != nil {
			t.addTenantsTo(copies)
		}
		for name, s := range t.shops {
			var file bytes.Buffer
			t.transferWith(s.pool, func(d transfer.Database) error {
				_, err := d.Export(ctx, &file)
				return err
			})
			t.transferWith(copies[name], func(d transfer.Database) error {
				_, err := d.Import(ctx, &file, transfer.ImportOptions{})
				return err
			})
		}
		topics := newBroker(t.outside) // a new store needs new topics
		if len(copies) == 1 {          // a second shard may be empty, and would install the handler
			t.noteInlineRefusal(copies, topics)
		}
		t.release.asyncContacts = true
		t.release.onFailure = projection.Park // the clock stands still, so the imported events form one commit
		t.world.deployment = t.deploy(copies, topics)
		for _, s := range t.shops {
			for _, name := range []string{"email", "note", "seat", "show"} {
				t.must(s.EnforceTag(t.Context(), name))
			}
		}
		t.catchUp()
		t.replaceLake("export and import")
		for _, other := range t.tenants {
			if other.discardUnprintable(1) {
				other.note("discard again", "needed", nil)
			}
		}
		return nil
	},
}

// noteInlineRefusal tries to start the unchanged shop on an imported log.
func (t *tenant) noteInlineRefusal(pools databases, b *broker) {
	unchanged := t.newDeployment(pools, b)
	defer unchanged.process.Close()
	err := unchanged.process.Migrate(t.Context())
	for _, other := range t.tenants {
		other.noteRefusal("refusal of the inline handler", err, "which an inline projection would miss")
	}
}

// addTenantsTo makes new databases a set of shards with the same tenants, and installs nothing else.
func (t *tenant) addTenantsTo(pools databases) {
	shards := daybook.NewShards(pools, daybook.Config{MaxConns: t.config().MaxConns, Logger: t.config().Logger}, func(*daybook.App) {})
	defer shards.Close()
	t.must(shards.Migrate(t.Context()))
	for _, other := range t.tenants {
		if !other.deleted {
			t.must(shards.Add(t.Context(), other.name, other.shard))
		}
	}
}

func (t *tenant) transferWith(pool *pgxpool.Pool, f func(transfer.Database) error) {
	t.Helper()
	store, err := pgstore.New(t.Context(), pool, pgstore.Config{MaxConns: 2, Logger: t.config().Logger})
	t.must(err)
	defer store.Close()
	t.must(f(transfer.Database{Pool: pool, Store: store, Schema: "daybook", Progress: func(string, int64, int64) {}}))
}
