package pgserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// persistentDatabase is the database that programs use on the persistent server.
const persistentDatabase = "daybook"

// PersistentOptions configures the persistent server. The zero value selects the current user's server.
type PersistentOptions struct {
	// Dir holds the server's data, state file and lock file. Default: [PersistentDir].
	Dir string
}

// PersistentDir returns the directory of the current user's persistent server. DAYBOOK_SERVER_DIR overrides the
// default, which is daybook/server in the user's cache directory. For root the default is /var/lib/daybook-dev, because
// the server's user cannot enter root's home.
func PersistentDir() (string, error) {
	if dir := os.Getenv("DAYBOOK_SERVER_DIR"); dir != "" {
		return filepath.Abs(dir)
	}
	if os.Geteuid() == 0 {
		return "/var/lib/daybook-dev", nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("find a directory for the persistent server: %w", withDirRemedy(err))
	}
	return filepath.Join(cache, "daybook", "server"), nil
}

// Persistent returns a source for the user's persistent server, which it creates and starts as needed. The server
// outlives the program; see [StopPersistent].
func Persistent(opts PersistentOptions) Source {
	return Source{Name: "persistent server", Open: func(ctx context.Context) (Handle, error) {
		p, err := newPersistentServer(opts)
		if err != nil {
			return Handle{}, err
		}
		return p.open(ctx)
	}}
}

// StopPersistent stops the persistent server in dir, waits for it to exit, and reports whether it was running. An empty
// dir means [PersistentDir]. The server's data is retained.
func StopPersistent(ctx context.Context, dir string) (bool, error) {
	p, err := newPersistentServer(PersistentOptions{Dir: dir})
	if err != nil {
		return false, fmt.Errorf("pgserver: stop: %w", err)
	}
	if _, err := os.Stat(p.data()); err != nil {
		return false, nil // the server was never created, so there is no lock file to open
	}
	unlock, err := p.lock(ctx)
	if err != nil {
		return false, fmt.Errorf("pgserver: stop: %w", err)
	}
	defer unlock()
	pid := runningPID(p.data())
	if pid == 0 {
		return false, nil
	}
	if err := stopFast(pid); err != nil {
		return false, fmt.Errorf("pgserver: stop process %d: %w", pid, err)
	}
	if !waitForExit(pid, startTimeout) {
		return false, fmt.Errorf("pgserver: stop process %d: still running after %s", pid, startTimeout)
	}
	return true, nil
}

// persistentServer is the persistent server's directory. The server need not be running.
type persistentServer struct {
	dir string
	as  account
}

// persistentState is the content of the state file that commands share. It is written before the data directory is
// renamed into place, so a data directory always has a state file.
type persistentState struct {
	Port     int    `json:"port"`
	Password string `json:"password"`
}

func newPersistentServer(opts PersistentOptions) (*persistentServer, error) {
	as, err := serverAccount()
	if err != nil {
		return nil, err
	}
	dir := opts.Dir
	if dir == "" {
		if dir, err = PersistentDir(); err != nil {
			return nil, err
		}
	}
	return &persistentServer{dir: dir, as: as}, nil
}

func (p *persistentServer) home() string      { return filepath.Join(p.dir, "pg") } // owned by the server's user
func (p *persistentServer) data() string      { return filepath.Join(p.home(), "data") }
func (p *persistentServer) logPath() string   { return filepath.Join(p.home(), "server.log") }
func (p *persistentServer) stateFile() string { return filepath.Join(p.dir, "server.json") }

// open creates and starts the server if necessary, and waits until it accepts connections. It holds the lock meanwhile.
func (p *persistentServer) open(ctx context.Context) (Handle, error) {
	bins, err := FindBinaries(ctx)
	if err != nil {
		return Handle{}, err
	}
	if err := p.makeDirs(); err != nil {
		return Handle{}, withDirRemedy(err)
	}
	unlock, err := p.lock(ctx)
	if err != nil {
		return Handle{}, err
	}
	defer unlock()

	state, err := p.ensureData(ctx, bins[0])
	if err != nil {
		return Handle{}, err
	}
	how := "found running"
	if runningPID(p.data()) == 0 {
		how = "started"
		bin, err := p.matchingBinaries(bins)
		if err != nil {
			return Handle{}, err
		}
		if state, err = p.start(ctx, bin, state); err != nil {
			return Handle{}, err
		}
	}
	version, err := p.await(ctx, state)
	if isWrongPassword(err) {
		return Handle{}, fmt.Errorf("the server refuses the password in %s: correct it there, or run `daybook dev stop` and remove %s to start over (this deletes its data)",
			p.stateFile(), p.dir)
	}
	if err == nil {
		err = raiseIterations(ctx, state)
	}
	if err != nil {
		return Handle{}, fmt.Errorf("port %d: %w; see %s", state.Port, redact(err, state.Password), p.logPath())
	}
	if err := ensureDatabase(ctx, localURL(state.Port, state.Password, "postgres"), persistentDatabase); err != nil {
		return Handle{}, err
	}
	return Handle{
		URL:    localURL(state.Port, state.Password, persistentDatabase),
		Detail: fmt.Sprintf("%s, version %s at 127.0.0.1:%d, data in %s", how, version, state.Port, p.data()),
	}, nil
}

// withDirRemedy adds the remedy to an error about the persistent server's directory.
func withDirRemedy(err error) error {
	return fmt.Errorf("%w; set DAYBOOK_SERVER_DIR to a writable directory, or set %s", err, RunVariable)
}

func (p *persistentServer) makeDirs() error {
	mode := os.FileMode(0o700)
	if p.as.switchUser {
		mode = 0o711 // the server's user can enter the directory, but not list it
	}
	if err := os.MkdirAll(p.dir, mode); err != nil {
		return err
	}
	if err := p.as.checkAccess(p.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(p.home(), 0o700); err != nil {
		return err
	}
	return p.as.chown(p.home())
}

// lock acquires the file lock that serializes commands, and returns a function that releases it.
func (p *persistentServer) lock(ctx context.Context) (func(), error) {
	f, err := os.OpenFile(filepath.Join(p.dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, withDirRemedy(err)
	}
	for !tryLock(f) {
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			return nil, errors.Join(fmt.Errorf("another command holds %s: %w", f.Name(), ctx.Err()), f.Close())
		}
	}
	return func() { _ = f.Close() }, nil
}

// ensureData creates the data directory on first use, and returns the server's state.
func (p *persistentServer) ensureData(ctx context.Context, bin Binaries) (persistentState, error) {
	if _, err := os.Stat(p.data()); err == nil {
		return p.readState()
	} else if !os.IsNotExist(err) {
		return persistentState{}, err
	}
	port, err := freePort()
	if err != nil {
		return persistentState{}, err
	}
	state := persistentState{Port: port, Password: newPassword()}
	unfinished := p.data() + ".new"
	if err := os.RemoveAll(unfinished); err != nil {
		return persistentState{}, err
	}
	if err := initdb(ctx, bin, p.as, unfinished, state.Password, true); err != nil {
		return persistentState{}, errors.Join(err, os.RemoveAll(unfinished))
	}
	if err := p.writeState(state); err != nil {
		return persistentState{}, err
	}
	return state, os.Rename(unfinished, p.data())
}

func (p *persistentServer) readState() (persistentState, error) {
	var state persistentState
	text, err := os.ReadFile(p.stateFile())
	if err == nil {
		err = json.Unmarshal(text, &state)
	}
	if err != nil {
		return state, fmt.Errorf("read the state of the server in %s: %w; remove that directory to start over (this deletes its data)", p.dir, err)
	}
	return state, nil
}

func (p *persistentServer) writeState(state persistentState) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	unfinished := p.stateFile() + ".new"
	if err := os.WriteFile(unfinished, text, 0o600); err != nil {
		return err
	}
	return os.Rename(unfinished, p.stateFile())
}

// matchingBinaries returns the installation whose major version matches the data directory.
func (p *persistentServer) matchingBinaries(bins []Binaries) (Binaries, error) {
	text, err := os.ReadFile(filepath.Join(p.data(), "PG_VERSION"))
	if err != nil {
		return Binaries{}, err
	}
	major, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	for _, b := range bins {
		if b.Major == major {
			return b, nil
		}
	}
	return Binaries{}, fmt.Errorf("the data in %s needs PostgreSQL %d, which is not installed; install it, or remove %s to start over (this deletes its data)", p.data(), major, p.dir)
}

// await waits until the server accepts connections, and returns its version. The server may still be starting or
// recovering.
func (p *persistentServer) await(ctx context.Context, state persistentState) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		version, err := pingOnce(ctx, localURL(state.Port, state.Password, "postgres"))
		if err == nil || isWrongPassword(err) || runningPID(p.data()) == 0 || !backoff.Sleep(ctx, 20*time.Millisecond) {
			return version, err
		}
	}
}

// raiseIterations replaces the [QuickVerifier] with which the data directory was created. The password stays the same.
func raiseIterations(ctx context.Context, state persistentState) error {
	conn, err := pgx.Connect(ctx, localURL(state.Port, state.Password, "postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	var quick bool
	err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_authid WHERE rolname = current_user AND starts_with(rolpassword, 'SCRAM-SHA-256$1:'))`).Scan(&quick)
	if err != nil || !quick {
		return err
	}
	sql, err := setPasswordSQL(state.Password)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, sql)
	return err
}

func ensureDatabase(ctx context.Context, admin, name string) error {
	conn, err := pgx.Connect(ctx, admin)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	if exists, err := hasDatabase(ctx, conn, name); err != nil || exists {
		return err
	}
	_, err = conn.Exec(ctx, "CREATE DATABASE "+pgx.Identifier{name}.Sanitize())
	if exists, _ := hasDatabase(ctx, conn, name); exists { // another process may have created it
		return nil
	}
	return err
}

// start runs the server with pg_ctl, which detaches it and waits until it is ready. If another process has taken the
// port, start chooses a new one.
func (p *persistentServer) start(ctx context.Context, bin Binaries, state persistentState) (persistentState, error) {
	deadline := time.Now().Add(startTimeout)
	for {
		if !portIsFree(state.Port) {
			port, err := freePort()
			if err != nil {
				return state, err
			}
			state.Port = port
			if err := p.writeState(state); err != nil {
				return state, err
			}
		}
		err := p.pgctl(ctx, bin, state)
		if err == nil {
			return state, nil
		}
		text, _ := os.ReadFile(p.logPath()) // treat an unreadable log as empty
		exitErr := &earlyExitError{status: err.Error(), log: string(text)}
		if !exitErr.hasLeftovers() || time.Now().After(deadline) || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return state, exitErr
		}
	}
}

func (p *persistentServer) pgctl(ctx context.Context, bin Binaries, state persistentState) error {
	if err := os.Remove(p.logPath()); err != nil && !os.IsNotExist(err) {
		return err
	}
	var options []string
	for _, arg := range serverArgs(state.Port, true, nil) {
		options = append(options, shellQuote(arg)) // pg_ctl passes the options to a shell
	}
	cmd := exec.CommandContext(ctx, bin.path("pg_ctl"), "start", "-w", "-s",
		"-t", fmt.Sprint(int(startTimeout.Seconds())),
		"-D", p.data(), "-l", p.logPath(), "-o", strings.Join(options, " "))
	p.as.detach(cmd)
	cmd.Dir, cmd.Env = p.home(), cleanEnv(p.home())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("pg_ctl start: %w: %s", err, tail(out))
	}
	return nil
}

func shellQuote(s string) string {
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
