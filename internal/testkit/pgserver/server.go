package pgserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// Options configures a temporary server. The zero value gives a fast server for tests, from the preferred installation.
type Options struct {
	// Binaries is the installation to use. Default: the first of FindBinaries.
	Binaries Binaries
	// Fsync makes commits survive a crash of the machine, not only of the process. Crash tests set it. Default: off.
	Fsync bool
	// Settings adds to or overrides this package's server settings, e.g. "wal_level": "logical".
	Settings map[string]string
	// Dir is the parent of the server's directory. Default: a temporary directory that the server's user can enter.
	Dir string
}

// Server is a temporary PostgreSQL server. It is safe for concurrent use; Kill, Restart and Close run one at a time.
type Server struct {
	bin      Binaries
	as       account
	opts     Options
	dir      string // holds all files of the server; Close removes it
	port     int
	password string

	mu        sync.Mutex
	pid       int // 0 if the server is known not to be running
	ownerLock *os.File
	watcher   *watcher
	closed    bool
}

// startTimeout limits one start, including crash recovery.
const startTimeout = 60 * time.Second

// Start creates a data directory, starts a server and waits until it accepts a connection. It returns an
// [*UnavailableError] if no binaries are installed, and cleans up after any error. The server runs until Close is
// called or this process exits; ctx limits only the start.
func Start(ctx context.Context, opts Options) (*Server, error) {
	s, err := start(ctx, opts)
	var unavailableErr *UnavailableError
	if err != nil && !errors.As(err, &unavailableErr) {
		return nil, fmt.Errorf("pgserver: start: %w", err)
	}
	return s, err
}

func start(ctx context.Context, opts Options) (*Server, error) {
	as, err := serverAccount()
	if err != nil {
		return nil, err
	}
	return startAs(ctx, as, opts)
}

func startAs(ctx context.Context, as account, opts Options) (_ *Server, err error) {
	if opts.Binaries.Dir == "" {
		all, err := FindBinaries(ctx)
		if err != nil {
			return nil, err
		}
		opts.Binaries = all[0]
	}
	base := opts.Dir
	if base == "" {
		if base, err = as.tempBase(); err != nil {
			return nil, err
		}
	} else if err := as.checkAccess(base); err != nil {
		return nil, err
	}
	sweep(base, as, time.Now())

	s := &Server{bin: opts.Binaries, as: as, opts: opts, password: newPassword()}
	if s.dir, err = os.MkdirTemp(base, dirPrefix); err != nil {
		return nil, err
	}
	if s.watcher, err = startWatcher(watcherScript, s.dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(s.dir))
	}
	if err := s.prepare(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Server) prepare(ctx context.Context) (err error) {
	if s.ownerLock, err = os.OpenFile(filepath.Join(s.dir, ownerFile), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return err
	}
	if !tryLock(s.ownerLock) {
		return fmt.Errorf("%s is locked by another process", s.ownerLock.Name())
	}
	if err := s.as.chown(s.dir); err != nil {
		return err
	}
	if err := initdb(ctx, s.bin, s.as, s.data(), s.password, s.opts.Fsync); err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		if s.port, err = freePort(); err != nil {
			return err
		}
		err := s.launch(ctx)
		if exitErr, ok := errors.AsType[*earlyExitError](err); !ok || !exitErr.portTaken() || attempt == 5 {
			return err
		}
	}
}

// URL returns the superuser's connection URL for the database "postgres", including the password. Restart does not
// change it.
func (s *Server) URL() string { return localURL(s.port, s.password, "postgres") }

// Version returns the server's version, e.g. "15.18".
func (s *Server) Version() string { return s.bin.Version }

// Binaries returns the server's installation, which also holds the client programs.
func (s *Server) Binaries() Binaries { return s.bin }

// LastMessages returns the end of the server's log, for the message of a failed test.
func (s *Server) LastMessages() string {
	out, err := os.ReadFile(s.logPath())
	if err != nil {
		return err.Error()
	}
	return tail(out)
}

// Detail describes the server for display.
func (s *Server) Detail() string {
	return fmt.Sprintf("version %s from %s at 127.0.0.1:%d", s.bin.Version, s.bin.Dir, s.port)
}

// PID returns the postmaster's process ID, or 0 if the server is not running.
func (s *Server) PID() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pid
}

// Kill sends SIGKILL to the postmaster and waits for it to exit. The backends exit once they notice. The data directory
// is retained for Restart.
func (s *Server) Kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pid == 0 {
		return nil
	}
	if err := s.stop(kill); err != nil {
		return fmt.Errorf("pgserver: kill: %w", err)
	}
	return nil
}

// Restart starts the server again with the same data directory and port, and waits until it accepts a connection or ctx
// ends. Call it after Kill or after signalling the process. If the server is still running, Restart first performs a
// fast shutdown.
func (s *Server) Restart(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return errors.New("pgserver: restart: the server is closed")
	}
	if s.pid != 0 {
		if err := s.stop(stopFast); err != nil {
			return fmt.Errorf("pgserver: restart: %w", err)
		}
	}
	deadline := time.Now().Add(startTimeout)
	for {
		err := s.launch(ctx)
		if err == nil {
			return nil
		}
		exitErr, ok := errors.AsType[*earlyExitError](err)
		if !ok || !exitErr.hasLeftovers() || !time.Now().Before(deadline) || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("pgserver: restart: %w", err)
		}
	}
}

// Close stops the server and removes its directory. Further calls do nothing.
func (s *Server) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	var errs []error
	if s.pid != 0 {
		errs = append(errs, s.stop(stopImmediate))
	}
	errs = append(errs, removeAll(s.dir))
	if s.ownerLock != nil {
		errs = append(errs, s.ownerLock.Close())
	}
	errs = append(errs, s.watcher.dismiss())
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("pgserver: close: %w", err)
	}
	return nil
}

func (s *Server) data() string    { return filepath.Join(s.dir, "data") }
func (s *Server) logPath() string { return filepath.Join(s.dir, "server.log") }

// removeAll is os.RemoveAll with retries, because backends of a killed server may still be writing files.
func removeAll(dir string) error {
	var err error
	for range 50 {
		if err = os.RemoveAll(dir); err == nil {
			return nil
		}
		backoff.Sleep(context.Background(), 20*time.Millisecond)
	}
	return err
}

// Temporary returns a source that starts a temporary server from installed binaries. Closing the handle stops the
// server and removes its data.
func Temporary(opts Options) Source {
	return Source{Name: "temporary server", Open: func(ctx context.Context) (Handle, error) {
		s, err := start(ctx, opts)
		if err != nil {
			return Handle{}, err
		}
		return Handle{URL: s.URL(), Detail: s.Detail(), Close: s.Close}, nil
	}}
}

// Standby starts an asynchronous streaming standby from a base backup of s. It has its own port and the password of s, and
// is promoted with pg_promote(). opts.Settings may hold a recovery target; opts.Binaries is ignored.
func (s *Server) Standby(ctx context.Context, opts Options) (*Server, error) {
	opts.Binaries = s.bin
	standby, err := startAs(ctx, s.as, opts)
	if err != nil {
		return nil, fmt.Errorf("pgserver: standby: %w", err)
	}
	if err := standby.cloneFrom(ctx, s); err != nil {
		return nil, errors.Join(fmt.Errorf("pgserver: standby: %w", err), standby.Close())
	}
	return standby, nil
}

// cloneFrom replaces the data of s with a base backup of primary and starts s again.
func (s *Server) cloneFrom(ctx context.Context, primary *Server) error {
	if err := s.stop(stopFast); err != nil {
		return err
	}
	if err := os.RemoveAll(s.data()); err != nil {
		return err
	}
	s.password = primary.password
	cmd := exec.CommandContext(ctx, s.bin.path("pg_basebackup"), "--pgdata", s.data(), "--write-recovery-conf", "--checkpoint=fast",
		"--no-sync", "--no-password", "--host=127.0.0.1", "--port", strconv.Itoa(primary.port), "--username", superuser)
	s.as.detach(cmd)
	cmd.Dir, cmd.Env = s.dir, append(cleanEnv(s.dir), "PGPASSWORD="+s.password)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("pg_basebackup: %w: %s", err, tail(out))
	}
	return s.Restart(ctx)
}
