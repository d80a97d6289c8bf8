package pgserver

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// envTimeout is how long the server in an environment variable may take to respond.
const envTimeout = 10 * time.Second

// cannotConnectNow is the SQLSTATE of a server that is starting up or recovering.
const cannotConnectNow = "57P03"

// FromEnv returns a source for the server whose URL is in an environment variable. If the variable is set but the
// server is unreachable, the search fails rather than use a different server.
func FromEnv(variable string) Source {
	return Source{Name: variable, Open: func(ctx context.Context) (Handle, error) {
		text := os.Getenv(variable)
		if text == "" {
			return Handle{}, unavailable("not set")
		}
		cfg, err := pgconn.ParseConfig(text)
		if err != nil {
			// The parser's error may quote the URL, including the password.
			return Handle{}, errors.New("the value is not a connection URL; want postgres://user:password@host:port/database")
		}
		where := fmt.Sprintf("%s/%s", net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))), cfg.Database)
		version, err := ping(ctx, text, envTimeout)
		if err != nil {
			return Handle{}, fmt.Errorf("connect to %s: %w; start that server or unset the variable", where, redact(err, cfg.Password))
		}
		return Handle{URL: text, Detail: fmt.Sprintf("version %s at %s", version, where)}, nil
	}}
}

// redact removes password from the text of err.
func redact(err error, password string) error {
	if password == "" || !strings.Contains(err.Error(), password) {
		return err
	}
	return errors.New(strings.ReplaceAll(err.Error(), password, "xxxxx"))
}

// ping connects to a server and returns its version. While the server is starting up, it retries until timeout.
func ping(ctx context.Context, text string, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		version, err := pingOnce(ctx, text)
		pgErr, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || pgErr.Code != cannotConnectNow || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return version, err
		}
	}
}

func pingOnce(ctx context.Context, text string) (string, error) {
	conn, err := pgx.Connect(ctx, text)
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	return conn.PgConn().ParameterStatus("server_version"), nil
}

func isWrongPassword(err error) bool {
	const invalidPassword = "28P01" // SQLSTATE
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == invalidPassword
}

// freePort returns an unused port. Another process may bind it before the server does, so callers must be able to
// retry.
func freePort() (int, error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return 0, fmt.Errorf("find a free port on 127.0.0.1: %w", err)
	}
	port := l.Addr().(*net.TCPAddr).Port
	return port, l.Close()
}

func portIsFree(port int) bool {
	l, err := net.Listen("tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return false
	}
	return l.Close() == nil
}

func newPassword() string {
	var b [18]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

func localURL(port int, password, database string) string {
	u := url.URL{
		Scheme:   "postgres",
		User:     url.UserPassword(superuser, password),
		Host:     net.JoinHostPort("127.0.0.1", strconv.Itoa(port)),
		Path:     "/" + database,
		RawQuery: "sslmode=disable",
	}
	return u.String()
}
