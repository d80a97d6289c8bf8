package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/placement"
)

const (
	passwordVariable = "DAYBOOK_CONSOLE_PASSWORD"
	// The minimum length makes guessing impractical, which matters because sign-in attempts are not rate-limited.
	minPasswordBytes, maxPasswordBytes = 12, 1024
	// consoleDrainTime exceeds the console's request timeout, so that a running action finishes.
	consoleDrainTime = 12 * time.Second
)

type consoleFlags struct {
	listen, user, passwordFile string
	readOnly, hidePayloads     bool

	// folder is the path of the first page. Without a password, it holds the secret token.
	folder string
	// anyPort picks a free port if that of listen is taken.
	anyPort bool
	// beside, if set, runs while the console is served, and ends it.
	beside func(context.Context) error
}

func consoleCommand(s *settings) *cobra.Command {
	var f consoleFlags
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Serve the web console",
		Long: `Serve the web console until interrupted.

Without a password, the console listens only on a loopback address and accepts
only requests for localhost. The address that it prints has a random token, so
other users of this machine cannot open it. Each start creates a new token.

Any other address, and any proxy, needs a password of at least 12 characters in
DAYBOOK_CONSOLE_PASSWORD or --password-file. The console serves plain HTTP, so
put a TLS proxy in front of it.

With shards, one console shows all of them. To see aggregate state, or to use
your own login, mount package console in your application.`,
		Example: `  daybook console
  daybook console --read-only --hide-payloads
  daybook console --listen :8420 --password-file /run/secrets/console`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			password, err := consolePassword(f.passwordFile, os.LookupEnv)
			if err != nil {
				return err
			}
			if err := checkListen(f.listen, password != ""); err != nil {
				return err
			}
			return f.open(cmd.Context(), s, password)
		},
	}
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:8420", "`address` to listen on; port 0 picks a free one")
	cmd.Flags().StringVar(&f.user, "user", "", "`name` to sign in and record actions with (default: admin with a password, else user@host)")
	cmd.Flags().StringVar(&f.passwordFile, "password-file", "", "`file` that holds the password (default $"+passwordVariable+")")
	cmd.Flags().BoolVar(&f.readOnly, "read-only", false, "allow no actions")
	cmd.Flags().BoolVar(&f.hidePayloads, "hide-payloads", false, "hide payloads, custom metadata, states and error texts")
	return cmd
}

// consolePassword returns "" if no password is configured. An empty variable or file is an error.
func consolePassword(path string, lookupEnv func(string) (string, bool)) (string, error) {
	source := passwordVariable
	password, set := lookupEnv(passwordVariable)
	if path != "" {
		file, err := os.Open(path)
		if err != nil {
			return "", fmt.Errorf("--password-file: %w", err)
		}
		defer file.Close()
		content, err := io.ReadAll(io.LimitReader(file, 4*maxPasswordBytes))
		if err != nil {
			return "", fmt.Errorf("--password-file: %w", err)
		}
		source, password = fmt.Sprintf("--password-file %q", path), string(content)
	} else if !set {
		return "", nil
	}
	text, err := input.Decode([]byte(password))
	password = strings.TrimSpace(string(text))
	switch {
	case err != nil || safetext.Printable(password) != password:
		return "", fmt.Errorf("%s: the password must be one line of UTF-8 text without invisible characters", source)
	case len(password) < minPasswordBytes || len(password) > maxPasswordBytes:
		return "", fmt.Errorf("%s: the password must have %d to %d bytes: create one with `openssl rand -hex 16`", source, minPasswordBytes, maxPasswordBytes)
	}
	return password, nil
}

// checkListen refuses to expose a console without authentication. It resolves no names.
func checkListen(address string, authenticated bool) error {
	host, port, _ := net.SplitHostPort(address) // the port is empty after an error
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("--listen %q is not an address: use HOST:PORT, such as 127.0.0.1:8420", address)
	}
	if !authenticated && !strings.EqualFold(host, "localhost") && !net.ParseIP(host).IsLoopback() {
		return fmt.Errorf("--listen %q is not a loopback address and needs authentication: set %s or --password-file, or use 127.0.0.1:%s",
			address, passwordVariable, port)
	}
	return nil
}

// access returns the console's authorizer, the path of the first page, and a description of the access that it grants.
func (f consoleFlags) access(password string) (_ console.Authorizer, folder, description string) {
	user, rights := console.User{Role: console.Viewer, Payloads: !f.hidePayloads}, "read-only"
	if !f.readOnly {
		user.Role, rights = console.Operator, "actions allowed"
	}
	if password == "" {
		user.Name = cmp.Or(f.user, whoami())
		token := rand.Text()
		return console.Loopback(user, token), "/" + token + "/", "only with this address and from this machine, " + rights
	}
	user.Name = cmp.Or(f.user, "admin")
	return console.BasicAuth(user, password), "/", "sign in as " + user.Name + ", " + rights
}

// open serves the console of the database, or of all shards.
func (f consoleFlags) open(ctx context.Context, s *settings, password string) error {
	s.reportsWaits = true // on its pages
	logs := slog.NewTextHandler(s.errOut, nil)
	cfg := daybook.Config{Schema: s.schema, Logger: slog.New(logs), Store: postgres.Config{SessionPooler: s.sessionPooler}}
	authorize, folder, access := f.access(password)
	f.folder = folder
	if s.allShards() {
		return s.withShards(ctx, func(c *placement.Cluster) error {
			shards := daybook.NewShards(c.Pools, cfg, func(*daybook.App) {})
			defer shards.Close()
			ui, err := console.ForShards(shards, console.Config{Authorize: authorize})
			if err != nil {
				return err
			}
			return f.serve(ctx, s.out, logs, ui, "shards "+strings.Join(c.Names(), ", "), access)
		})
	}
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) error {
		pool.Close() // the console uses only the pool's configuration, and pool_min_conns would keep connections open
		app := daybook.New(pool, cfg)
		defer app.Close()
		ui, err := console.New(app, console.Config{Authorize: authorize})
		if err != nil {
			return err
		}
		return f.serve(ctx, s.out, logs, ui, databaseAddress(pool.Config()), access)
	})
}

func (f consoleFlags) serve(ctx context.Context, out io.Writer, logs slog.Handler, ui *console.Console, database, access string) error {
	defer ui.Close()
	listener, err := net.Listen("tcp", f.listen)
	if err != nil && f.anyPort {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return fmt.Errorf("%w: choose another address with --listen", err)
	}
	printf(out, "Console:  http://%s%s\nDatabase: %s\nAccess:   %s\n", listener.Addr().String(), f.folder, database, access)
	server := &http.Server{
		Handler: ui, ErrorLog: slog.NewLogLogger(logs, slog.LevelWarn), MaxHeaderBytes: 64 << 10,
		ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 15 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute,
	}
	defer server.Close()
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	if f.beside != nil {
		err = f.beside(ctx)
	} else {
		select {
		case err := <-failed:
			return err
		case <-ctx.Done():
		}
	}
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), consoleDrainTime)
	defer cancel()
	_ = server.Shutdown(drain) // after a timeout, Close drops the remaining clients
	return err
}
