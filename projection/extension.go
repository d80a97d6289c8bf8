package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/projection/internal/extension"
	"github.com/daybook-go/daybook/projection/internal/mapping"
)

// extended is a [Definition] with its own applier. It is installed and switched like a [Projection] with Tables. A
// rebuild copies its empty tables instead of running Setup.
type extended struct{ spec extension.Spec }

// NewExtension returns a [Definition] that applies events with the functions of spec. It exists for package window.
// Applications define a [View] or a [Projection].
func NewExtension(spec extension.Spec) *extended { return &extended{spec} }

func (x *extended) ConsumerRef() consumer.Ref {
	return refFor(x.spec.StoreSchema, x.spec.Name, x.spec.Version)
}

func (x *extended) IsInline() bool { return false }

func (x *extended) Catalog() *eventstore.Catalog { return x.spec.Events }

func (x *extended) Err() error {
	return errors.Join(checkName(x.spec.Name, x.spec.Version), x.spec.Err)
}

func (x *extended) define() (*definition, error) {
	if err := x.Err(); err != nil {
		return nil, err
	}
	s := x.spec
	d := &definition{
		ref: x.ConsumerRef(), types: s.Types, fingerprint: versions.Handlers, setup: s.Setup, segments: 1, manual: s.ManualSwitch,
		tables: s.Tables, shape: s.Shape, ordered: true, subject: s.Subject,
		bind: func(b versions.Build, _ *pgxpool.Pool) consumer.Applier {
			return s.Bind(b.Storage(), b.Role == versions.Active)
		},
	}
	if s.Bulk != nil {
		d.bulk = func(b versions.Build, _ *pgxpool.Pool) consumer.Bulk { return s.Bulk(b.Storage()) }
	}
	return d, nil
}

// Read applies the options and calls read with the schema of the version to read.
func (x *extended) Read(ctx context.Context, db Querier, opts []ReadOption, read func(schema string) error) error {
	r := &reader{db: db, ref: x.ConsumerRef(), own: &mapping.Table{}}
	if err := x.Err(); err != nil {
		return fmt.Errorf("projection: define %s: %w", r.ref, err)
	}
	if err := r.wait(ctx, x, opts); err != nil {
		return err
	}
	if r.from == nil {
		if err := r.choose(resolve(ctx, db, r.ref, nil, x.spec.Shape...)); err != nil {
			return r.wrapError(err)
		}
	}
	if err := read(mapping.TableName(r.ref.Name, cmp.Or(r.fallback, r.ref.Version))); err != nil {
		return r.wrapError(err)
	}
	return nil
}
