package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const urlForm = "postgres://user:password@host:5432/name"

// howToNameDatabase follows the error about a missing database.
const howToNameDatabase = `write one of these lines first:
  export DAYBOOK_DATABASE_URL=` + urlForm + `
  export DAYBOOK_DATABASE_URL=$(go tool daybook dev url)   # this module's development database`

// databaseURL returns the URL of the selected database, and where it comes from. An empty variable is an error, because
// a script has usually failed to fill it.
func (s *settings) databaseURL() (url, source string, _ error) {
	url, hasURL := os.LookupEnv(pgserver.RunVariable)
	_, hasShards := os.LookupEnv(shardsVariable)
	switch {
	case len(s.shards) > 0:
		return s.shards[s.shard], "the URL of shard " + s.shard, nil
	case s.url != "":
		return s.url, "--database", nil
	case hasShards:
		return "", "", fmt.Errorf("%[1]s is empty: set it to a list such as \"s1=%[2]s\", or run `unset %[1]s`", shardsVariable, urlForm)
	case url != "":
		return url, pgserver.RunVariable, nil
	case s.shard != "":
		return "", "", fmt.Errorf("shard %q has no URL: give --shard-url NAME=URL or set %s", s.shard, shardsVariable)
	case hasURL:
		return "", "", errors.New("no database: DAYBOOK_DATABASE_URL is empty: give --database URL, or " + howToNameDatabase)
	}
	return "", "", errors.New("no database: give --database URL, or " + howToNameDatabase)
}

// connectTimeout applies unless the URL sets connect_timeout.
const connectTimeout = 10 * time.Second

// poolConfig parses a URL. It refuses one that leaves the server or the database to a default, as a URL does that was
// put together from unset variables.
func poolConfig(url string) (*pgxpool.Config, error) {
	cfg, err := pgxpool.ParseConfig(url)
	switch {
	case err != nil: // the cause may quote the password
		return nil, errors.New("invalid database URL: use the form " + urlForm)
	case usesDefaultHost(url, &cfg.ConnConfig.Config):
		return nil, errors.New("the database URL names no host: use the form " + urlForm + ", or postgres:///name?host=DIRECTORY for a Unix socket")
	case cfg.ConnConfig.Database == "":
		return nil, errors.New("the database URL names no database: use the form " + urlForm)
	}
	if cfg.ConnConfig.RuntimeParams["application_name"] == "" {
		cfg.ConnConfig.RuntimeParams["application_name"] = "daybook"
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, connectTimeout)
	pgsql.FailCancelledWaits(cfg)
	pgsql.RaiseTimeouts(cfg)
	return cfg, nil
}

// usesDefaultHost reports whether cfg has pgx's default host, although neither its text nor PGHOST names that host.
func usesDefaultHost(text string, cfg *pgconn.Config) bool {
	defaults, err := pgconn.ParseConfig("host='' port=5432")
	if err != nil { // the environment is not valid by itself
		return false
	}
	host := defaults.Host
	uses := cfg.Host == host || slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host == host })
	named := strings.ToLower(text + " " + os.Getenv("PGHOST"))
	return uses && !strings.Contains(named, host) && !strings.Contains(named, strings.ToLower(url.PathEscape(host)))
}

func databaseAddress(cfg *pgxpool.Config) string {
	c := cfg.ConnConfig
	return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))) + "/" + c.Database
}
