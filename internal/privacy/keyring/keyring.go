// Package keyring owns the tables keyring and subject_keys. It handles only wrapped keys.
//
// Statements lock the keyring row before any row of subject_keys.
package keyring

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Lease is how long a process uses cached keys without checking for erasures. All releases must agree on it.
const Lease = 2 * time.Second

// ErasedAfterSQL is true if a subject that starts with prefix has an erasure above number. Both are SQL expressions.
func ErasedAfterSQL(number, prefix string) string {
	return `EXISTS (SELECT FROM {schema}.subject_keys k WHERE k.erasure > ` + number + ` AND starts_with(k.subject, ` + prefix + `))`
}

// HasKeySQL is true if the stored subject that an SQL expression names has a key.
func HasKeySQL(subject string) string {
	return `EXISTS (SELECT FROM {schema}.subject_keys k WHERE k.subject = ` + subject + ` AND k.wrapped IS NOT NULL OFFSET 0)`
}

// HadKeySQL is [HasKeySQL] that also counts a destroyed key.
func HadKeySQL(subject string) string {
	return `EXISTS (SELECT FROM {schema}.subject_keys k WHERE k.subject = ` + subject + ` AND k.had_key)`
}

// LeaseSQL is [Lease] in nanoseconds, or less in a test; see [pgsql.TestCacheSetting].
var LeaseSQL = pgsql.CacheTimeSQL(Lease)

// Conns is the number of connections that an open keyring may use.
const Conns = 2

// Destroy removes the key of subject and prevents a new one. It returns the number of forgotten subjects, and is
// idempotent. tx must be a short transaction: no key can be created until it ends.
func Destroy(ctx context.Context, tx pgsql.DB, schema, subject string) (erasures uint64, err error) {
	if err := personal.CheckSubject(subject); err != nil {
		return 0, err
	}
	err = tx.QueryRow(ctx, pgsql.Expand(`
WITH ring AS (SELECT erasures, `+durable+` FROM {schema}.keyring FOR UPDATE),
destroyed AS (
  INSERT INTO {schema}.subject_keys AS k (subject, erasure, had_key) SELECT $1, erasures + 1, false FROM ring
      ON CONFLICT (subject) DO UPDATE SET wrapped = NULL, erasure = excluded.erasure WHERE k.erasure IS NULL
  RETURNING erasure)
UPDATE {schema}.keyring SET erasures = coalesce((SELECT erasure FROM destroyed), (SELECT erasures FROM ring)) RETURNING erasures`,
		schema), subject).Scan(&erasures)
	return erasures, err
}

// Finder finds the open keyring of one store. The zero value is ready to use. It is safe for concurrent use.
type Finder struct {
	known atomic.Pointer[store]
}

type store struct {
	ring    personal.Keyring
	tenants bool
}

func (s *store) keys() (personal.Keys, error) {
	keys, err := s.ring.Keys()
	keys.Tenants = s.tenants
	return keys, err
}

// Find returns the keys of the store in schema, or [personal.ErrNoKeys]. It queries db until it has succeeded once.
func (f *Finder) Find(ctx context.Context, db pgsql.DB, schema string) (personal.Keys, error) {
	if s := f.known.Load(); s != nil {
		return s.keys()
	}
	if !personal.AnyOpen() {
		return personal.Keys{}, personal.ErrNoKeys
	}
	s, _, err := Table{db, schema}.describe(ctx)
	if err != nil {
		return personal.Keys{}, fmt.Errorf("%w: %w", personal.ErrUnavailable, err)
	}
	keys, err := s.keys()
	if err == nil {
		f.known.Store(&s)
	}
	return keys, err
}

// Seal encrypts the payloads that are marked, or sealed for another owner or tenant. It does no I/O if there are none.
// A payload without a tenant gets that of ctx.
func (f *Finder) Seal(ctx context.Context, db pgsql.DB, schema string, payloads ...personal.Payload) error {
	var marked []personal.Payload
	for _, p := range payloads {
		p.Tenant = cmp.Or(p.Tenant, tenancy.From(ctx))
		if personal.IsMarked(*p.Data) || personal.CheckOwner(*p.Data, p.Owner) != nil || cmp.Or(personal.TenantOf(*p.Data), p.Tenant) != p.Tenant {
			marked = append(marked, p)
		}
	}
	return f.seal(ctx, db, schema, marked)
}

// Reseal encrypts envelopes and fingerprints from another store for a tenant of this one. It keeps their owners, and
// leaves other values unchanged. The keys of both stores must be open.
func (f *Finder) Reseal(ctx context.Context, db pgsql.DB, schema, tenant string, values ...*[]byte) error {
	var payloads []personal.Payload
	var joins []func()
	for _, value := range values {
		for _, at := range [...]int{0, min(sha256.Size, len(*value))} {
			hash, data := (*value)[:at], (*value)[at:]
			if owner, ok := personal.OwnerOf(data); ok {
				payloads = append(payloads, personal.Payload{Data: &data, Owner: owner, Tenant: tenant, Derived: true})
				joins = append(joins, func() { *value = slices.Concat(hash, data) })
			}
		}
	}
	err := f.seal(ctx, db, schema, payloads)
	for _, join := range joins {
		join()
	}
	return err
}

func (f *Finder) seal(ctx context.Context, db pgsql.DB, schema string, payloads []personal.Payload) error {
	if len(payloads) == 0 {
		return nil
	}
	keys, err := f.Find(ctx, db, schema)
	if err != nil {
		return err
	}
	return keys.Seal(ctx, payloads)
}

// Fingerprint returns the stored form of a request by the tenant of ctx, for [personal.Request.Matches].
func (f *Finder) Fingerprint(ctx context.Context, db pgsql.DB, schema string, r personal.Request) ([]byte, error) {
	hash, digests, err := r.Fingerprint()
	if err == nil && len(digests) > 0 {
		err = f.Seal(ctx, db, schema, personal.Payload{Data: &digests, Derived: true})
	}
	return append(hash, digests...), err
}
