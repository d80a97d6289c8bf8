package database

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Variable is the environment variable that holds the URL of the database.
const Variable = "DAYBOOK_DATABASE_URL"

const howToSet = Variable + ` is not set: write one of these lines first:
  export ` + Variable + `=postgres://user:password@host:5432/name
  export ` + Variable + `=$(go run ./cmd/dev url)      # in a clone of Daybook
  export ` + Variable + `=$(go tool daybook dev url)   # in your own module`

const (
	// announcedVariable is 1 if a parent process, such as `daybook dev`, has already described the server.
	announcedVariable = "DAYBOOK_SERVER_ANNOUNCED"
	// answerTimeout is how long the server of Variable may take to accept a connection.
	answerTimeout = 10 * time.Second
	// cannotConnectNow is the SQLSTATE of a server that is starting up or recovering.
	cannotConnectNow = "57P03"
)

// Find returns the URL in DAYBOOK_DATABASE_URL, once that server has answered.
//
// Find describes the server in one line to out. Do not print the URL, which contains the password.
func Find(ctx context.Context, out io.Writer) (url string, err error) {
	url = os.Getenv(Variable)
	if url == "" {
		return "", errors.New(howToSet)
	}
	config, err := pgxpool.ParseConfig(url)
	if err != nil { // the parser's error may quote the password
		return "", fmt.Errorf("database: %s is not a connection URL; want postgres://user:password@host:port/database", Variable)
	}
	server := config.ConnConfig
	address := net.JoinHostPort(server.Host, strconv.Itoa(int(server.Port))) + "/" + server.Database
	version, err := serverVersion(ctx, config)
	if err != nil {
		return "", fmt.Errorf("database: %s: connect to %s: %w; start that server, or correct the variable", Variable, address, err)
	}
	if os.Getenv(announcedVariable) != "1" {
		fmt.Fprintf(out, "PostgreSQL: %s, version %s at %s\n", Variable, version, address)
	}
	return url, nil
}

// serverVersion connects to a server, and waits for one that is still starting.
func serverVersion(ctx context.Context, config *pgxpool.Config) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return "", err
	}
	defer pool.Close()
	for {
		conn, err := pool.Acquire(ctx)
		if err == nil {
			defer conn.Release()
			return conn.Conn().PgConn().ParameterStatus("server_version"), nil
		}
		if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != cannotConnectNow {
			return "", err
		}
		select {
		case <-ctx.Done():
			return "", err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
