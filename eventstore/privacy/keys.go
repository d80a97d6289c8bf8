package privacy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// KeysetEnv is the environment variable that holds the path of the default [LocalKeyset].
const KeysetEnv = "DAYBOOK_KEYSET_FILE"

// Config configures the keys of personal fields. Set it as Config.Privacy of package daybook, or pass it to [Open].
type Config struct {
	// Schema is the PostgreSQL schema of the store. Default "daybook".
	Schema string
	// KMS wraps the keys. Default: the [LocalKeyset] that [KeysetEnv] names.
	KMS KMS
	// OldKMS unwraps keys that KMS cannot. To change the KMS, deploy with both, call [Keys.Rotate], then remove OldKMS.
	OldKMS KMS
	// CacheSize limits the number of cached keys. Each takes up to about 1 KiB. Default 50,000.
	CacheSize int
}

// Keys gives a process access to the encryption keys of one store. It is safe for concurrent use.
type Keys struct {
	roots *rootStore
	close func()
}

// Open returns the keys of a migrated store, for a program that calls [Keys.Rotate]. An App opens its keys itself.
//
// The keys serve every store, catalog, queue and worker of that database in this process, until [Keys.Close]. Open takes
// up to two connections with the settings of pool, so a key can be loaded while all connections of pool are in
// transactions.
func Open(ctx context.Context, pool *pgxpool.Pool, cfg Config) (_ *Keys, err error) {
	if path := os.Getenv(KeysetEnv); cfg.KMS == nil && path != "" {
		cfg.KMS = LocalKeyset(path)
	}
	switch err := pgsql.CheckSchema(cfg.Schema); {
	case err != nil:
		return nil, fmt.Errorf("privacy: Config.Schema: %w", err)
	case pool == nil:
		return nil, errors.New("privacy: pool must not be nil")
	case cfg.CacheSize < 0:
		return nil, fmt.Errorf("privacy: Config.CacheSize: %d is negative: use 0 for the default", cfg.CacheSize)
	case cfg.KMS == nil:
		return nil, fmt.Errorf("%w, with a KMS or with %s naming a file from privacy.AddLocalKey", ErrNoKeys, KeysetEnv)
	}
	settings := pool.Config()
	settings.MaxConns = keyring.Conns
	pgsql.CloseIdle(settings, 15*time.Second)
	if pool, err = pgsql.NewPool(ctx, settings); err != nil {
		return nil, unavailable(ctx, err)
	}
	defer func() {
		if err != nil {
			pool.Close()
		}
	}()
	r := &rootStore{table: keyring.Table{DB: pool, Schema: cfg.Schema}, kms: cfg.KMS, oldKMS: cfg.OldKMS}
	if err = r.open(ctx); pgsql.IsMissing(err) {
		return nil, fmt.Errorf("privacy: migrate the store first: %w", err)
	} else if err != nil {
		return nil, unavailable(ctx, err)
	}
	pool.Reset() // an application without personal values needs no connection
	s := newSource(r, cmp.Or(cfg.CacheSize, 50_000))
	unregister, err := personal.Register(r.ring, s)
	if err != nil {
		s.close()
		return nil, err
	}
	return &Keys{r, func() {
		unregister()
		s.close()
		pool.Close()
	}}, nil
}

// Close drops the cached keys and closes the connections. Calling it again does nothing.
func (k *Keys) Close() { k.close() }

// unavailable converts a failure of the key table or the KMS to ErrUnavailable. It does not wrap the cause, because
// callers would mistake it for a failure of their own connection or context.
func unavailable(ctx context.Context, err error) error {
	switch {
	case err == nil, errors.Is(err, ErrTampered):
		return err
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	}
	converted := fmt.Errorf("%w: %v", ErrUnavailable, err)
	_, answered := errors.AsType[*pgconn.PgError](err)
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	if !answered && !connecting && !pgconn.Timeout(err) {
		return converted
	}
	// The database has failed, so `daybook status` must not blame the keys.
	cause, object := report.Classify(err, report.DatabaseUnavailable)
	return report.Mark(converted, cause, object)
}
