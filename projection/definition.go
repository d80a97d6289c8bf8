package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/extension"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const defaultSchema = mapping.DefaultSchema

// Named identifies a projection that a [Waiter] can wait for. [View] and [Projection] implement it.
type Named interface {
	// ConsumerRef returns the identity under which the projection's checkpoint is stored. The result has the fields
	// Store (the event store's schema), Name and Version.
	ConsumerRef() consumer.Ref
}

// Definition is a projection that can be installed and run: a [View], a [Projection] or a View of package window.
type Definition interface {
	Named
	// IsInline reports whether the projection runs in the transaction of each append instead of in the background.
	IsInline() bool
	// Catalog returns the projection's Events field, joined with the catalogs that [StateOf] and [OnAll] bring.
	Catalog() *eventstore.Catalog
	define() (*definition, error)
}

// definition is a validated View or Projection without its type parameters.
type definition struct {
	ref         consumer.Ref
	inline      bool
	types       []string // the event type names to read, including those that upcast to a handled type; sorted
	handled     []string // the current names of the types that have a fold or handler
	fingerprint string
	applier     consumer.Applier
	table       *mapping.Table // nil for handlers
	setup       func(context.Context, pgx.Tx) error
	onForget    func(context.Context, pgx.Tx, string) error
	erasure     string // how personal data is erased; see erasureOf
	personal    bool   // see receivesPersonal

	compatibleWith int

	segments int // 0 keeps the stored count
	fromLog  bool
	manual   bool
	tables   []string
	indexes  [][]string
	// bind and bulk return the appliers that write to the tables of one build. bulk is nil for handlers.
	bind func(b versions.Build, background *pgxpool.Pool) consumer.Applier
	bulk func(b versions.Build, background *pgxpool.Pool) consumer.Bulk

	subject func() viewcheck.Subject     // nil for handlers
	logger  *atomic.Pointer[slog.Logger] // nil except for a View
	merges  *viewcheck.MergeGuard        // nil except for a View
	panics  *panicLog                    // shared by copies; used only if inline is set

	// shape and ordered are set only for a window projection. shape is extension.Spec.Shape. ordered means that all
	// events are applied in log order, so that a failed event stops the projection, or blocks its tenant.
	shape   []string
	ordered bool

	declarations
}

// in returns d with the table that it has in a store with or without tenants.
func (d definition) in(tenants bool) (*definition, error) {
	if err := d.requireTables(); tenants && err != nil {
		return nil, fmt.Errorf("projection: define %s: %w", &d, err)
	}
	if tenants && d.table != nil {
		if err := d.table.CheckTenantColumn(); err != nil {
			return nil, fmt.Errorf("projection: define %s: %w", &d, err)
		}
		d.table = d.table.WithTenants()
		d.fingerprint = d.table.Fingerprint
	}
	return &d, nil
}

// declared returns the build that installing d creates.
func (d *definition) declared() versions.Build {
	b := versions.Build{
		Ref: registry.Ref(d.ref), Kind: registry.Projection, Fingerprint: d.fingerprint, Segments: max(d.segments, 1),
		Intent: versions.Auto, Home: defaultSchema, Tables: slices.Sorted(slices.Values(d.tables)), Types: d.types, Fields: d.shape,
	}
	if d.inline {
		b.Kind, b.Segments = registry.Inline, 0
	}
	b.CompatibleWith = d.compatibleWith
	if d.manual {
		b.Intent = versions.Manual
	}
	if d.table != nil {
		b.Home, b.Fields = d.table.Schema, d.table.Fields()
	}
	return b
}

func (d *definition) String() string { return fmt.Sprintf("%q version %d", d.ref.Name, d.ref.Version) }

var (
	nameForm = regexp.MustCompile(`^[a-z][a-z0-9_]{0,47}$`)
	// tableForm matches the suffix of a version's table. A projection's name must not end with it.
	tableForm = regexp.MustCompile(`_v[0-9]+$`)
)

func checkName(name string, version int) error {
	var f service.ConfigErrors
	f.Require(nameForm.MatchString(name) && !tableForm.MatchString(name),
		"field Name: %q: want 1 to 48 of a-z, 0-9 and _, a letter first, not ending like \"_v1\"", name)
	f.Require(version >= 1 && version <= 1_000_000, "field Version: %d: must be at least 1 and at most 1000000", version)
	return f.Err()
}

// define validates the definitions. App.Project has checked that they are distinct and belong to one store.
func define(all []Definition) ([]*definition, error) {
	f := service.ConfigErrors{Prefix: "projection: "}
	var defined []*definition
	for _, p := range all {
		switch d, err := p.define(); {
		case err != nil:
			f.Addf("define %s: %w", p.ConsumerRef(), err)
		case d.segments < 0:
			f.Addf("define %s: field Segments: %d: must not be negative", d, d.segments)
		case d.compatibleWith < NoVersion || d.compatibleWith >= d.ref.Version:
			f.Addf("define %s: field CompatibleWith: %d: want an earlier version, or projection.NoVersion", d, d.compatibleWith)
		default:
			d.personal = receivesPersonal(d, p.Catalog())
			d.erasure = erasureOf(d)
			defined = append(defined, d)
		}
	}
	return defined, f.Err()
}

// refFor is not inlined, because each View type would have several copies of it.
//
//go:noinline
func refFor(store, name string, version int) consumer.Ref {
	return consumer.Ref{Store: cmp.Or(store, pgsql.DefaultSchema), Name: name, Version: version}
}

// extended is a [Definition] whose events another package applies, such as package window. It is installed and switched
// like a [Projection] with Tables. A rebuild creates empty copies of its tables instead of running Setup.
type extended struct{ spec extension.Spec }

// NewExtension returns a [Definition] that applies events with the functions of spec.
func (internals) NewExtension(spec extension.Spec) *extended { return &extended{spec} }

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
	declared := declarations{lacksLateRule: s.LacksLateRule, mayEmit: s.MayEmit, effects: Start(s.Effects)}
	d := &definition{
		ref: x.ConsumerRef(), types: s.Types, fingerprint: versions.Handlers, setup: s.Setup, segments: 1, manual: s.ManualSwitch,
		tables: s.Tables, shape: s.Shape, ordered: true, subject: s.Subject, panics: new(panicLog), declarations: declared,
		bind: func(b versions.Build, background *pgxpool.Pool) consumer.Applier {
			return s.Bind(b.Storage(), b.Role == versions.Active, declared.effectsAfter(b), background)
		},
	}
	d.compatibleWith = s.CompatibleWith
	if s.Bulk != nil {
		d.bulk = func(b versions.Build, _ *pgxpool.Pool) consumer.Bulk { return s.Bulk(b.Storage()) }
	}
	return d, nil
}

// Read applies the options and calls read with the connection and the schema to read. read must end the FROM clause of
// its query with guard, pass the query through scope.Restrict, and report whether it had a row. It may be called again
// if it had none.
func (x *extended) Read(ctx context.Context, db Querier, opts []ReadOption, read func(db Querier, schema, guard string, scope mapping.Scope) (bool, error)) (err error) {
	counted := countRead(ctx, db, x.ConsumerRef())
	defer counted.end(ctx, &err)
	r := &reader{db: db, ref: x.ConsumerRef(), own: &mapping.Table{}, scope: mapping.NewScope(ctx, x.ConsumerRef().Store)}
	if err := x.Err(); err != nil {
		return fmt.Errorf("projection: define %s: %w", r.ref, err)
	}
	return r.run(ctx, x, opts, func() (bool, error) {
		if r.from == nil {
			if err := r.choose(resolve(ctx, r.db, r.ref, nil, x.spec.Shape...)); err != nil {
				return false, err
			}
		}
		return read(r.db, mapping.TableName(r.ref.Name, cmp.Or(r.fallback, r.ref.Version)), r.guard(), r.scope)
	})
}
