package pgserver

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// initdb creates a data directory that the account owns, with the given superuser password. The account must own the
// parent directory.
func initdb(ctx context.Context, bin Binaries, as account, data, password string, sync bool) error {
	dir := filepath.Dir(data)
	file := filepath.Join(dir, "password")
	stored, err := QuickVerifier(password)
	if err != nil {
		return err
	}
	if err := os.WriteFile(file, []byte(stored+"\n"), 0o600); err != nil {
		return err
	}
	defer os.Remove(file)
	if err := as.chown(file); err != nil {
		return err
	}
	args := []string{
		"-D", data, "-U", superuser, "--pwfile", file, "--auth", "scram-sha-256",
		"--encoding", "UTF8", "--no-locale", "--no-instructions",
	}
	if !sync {
		args = append(args, "--no-sync")
	}
	cmd := exec.CommandContext(ctx, bin.path("initdb"), args...)
	as.detach(cmd)
	cmd.Dir, cmd.Env = dir, cleanEnv(dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb in %s: %w: %s", data, err, tail(out))
	}
	return nil
}

// serverArgs returns the command-line settings of a local server. overrides takes precedence over the defaults.
func serverArgs(port int, fsync bool, overrides map[string]string) []string {
	all := map[string]string{
		"listen_addresses":          "127.0.0.1",
		"port":                      strconv.Itoa(port),
		"unix_socket_directories":   "",
		"max_connections":           "300",
		"max_prepared_transactions": "100",
		"max_wal_size":              "2GB",
		"fsync":                     onOff(fsync),
		"full_page_writes":          onOff(fsync),
		"log_checkpoints":           "off",
		"timezone":                  "UTC",
		"log_timezone":              "UTC",
	}
	maps.Copy(all, overrides)
	var args []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		args = append(args, "-c", name+"="+all[name])
	}
	return args
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// launch starts postgres and waits until it accepts a connection.
func (s *Server) launch(ctx context.Context) error {
	log, err := os.OpenFile(s.logPath(), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	args := append([]string{"-D", s.data()}, serverArgs(s.port, s.opts.Fsync, s.opts.Settings)...)
	cmd := exec.Command(s.bin.path("postgres"), args...) // the server must outlive ctx; Close stops it
	s.as.detach(cmd)
	cmd.Dir, cmd.Env = s.dir, cleanEnv(s.dir)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	s.pid = cmd.Process.Pid
	s.watcher.watch(s.pid)
	// tryReap waits for the process instead of cmd.Wait.
	_ = cmd.Process.Release()

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		if done, status := tryReap(s.pid); done {
			s.pid = 0
			s.watcher.watch(0)
			text, _ := os.ReadFile(s.logPath()) // treat an unreadable log as empty
			return &earlyExitError{status: status, log: string(text)}
		}
		_, err := pingOnce(ctx, s.URL())
		if err == nil {
			return nil
		}
		if !backoff.Sleep(ctx, 10*time.Millisecond) {
			stop := s.stop(kill)
			return fmt.Errorf("connect to 127.0.0.1:%d: %w (stopping the server: %v)", s.port, redact(err, s.password), stop)
		}
	}
}

// stop signals the postmaster and waits for it to exit. It kills a postmaster that takes more than 20 seconds.
func (s *Server) stop(send func(int) error) error {
	if done, _ := tryReap(s.pid); !done {
		if err := send(s.pid); err != nil {
			return fmt.Errorf("signal process %d: %w", s.pid, err)
		}
	}
	killAt := time.Now().Add(20 * time.Second)
	for {
		if done, _ := tryReap(s.pid); done {
			break
		}
		if time.Now().After(killAt) {
			if err := kill(s.pid); err != nil {
				return fmt.Errorf("kill process %d: %w", s.pid, err)
			}
			killAt = time.Now().Add(time.Second)
		}
		backoff.Sleep(context.Background(), 2*time.Millisecond)
	}
	s.pid = 0
	s.watcher.watch(0)
	return nil
}

// earlyExitError reports that postgres exited before it accepted connections. It holds the whole log, because backends
// of a killed server may append many lines after the cause.
type earlyExitError struct{ status, log string }

func (e *earlyExitError) Error() string {
	return fmt.Sprintf("postgres exited during startup (%s): %s", e.status, tail([]byte(e.log)))
}

func (e *earlyExitError) portTaken() bool {
	return strings.Contains(e.log, "could not bind") || strings.Contains(e.log, "could not create any TCP/IP sockets")
}

// hasLeftovers reports whether processes of a killed server still hold the port, the shared memory or the PID file.
func (e *earlyExitError) hasLeftovers() bool {
	return e.portTaken() ||
		strings.Contains(e.log, "pre-existing shared memory block") ||
		strings.Contains(e.log, "postmaster.pid")
}

// tail joins the last five lines of out into one, for error messages.
func tail(out []byte) string {
	lines := strings.Split(string(bytes.TrimSpace(out)), "\n")
	return strings.Join(lines[max(len(lines)-5, 0):], " | ")
}

// waitForExit waits for a process that is not a child of this one, and reports whether it exited within timeout.
func waitForExit(pid int, timeout time.Duration) bool {
	for deadline := time.Now().Add(timeout); alive(pid); {
		if time.Now().After(deadline) {
			return false
		}
		backoff.Sleep(context.Background(), 10*time.Millisecond)
	}
	return true
}

// standardRounds is PostgreSQL's number of SCRAM iterations. Some clients, such as the JDBC driver, refuse fewer.
const standardRounds = 4096

// QuickVerifier returns the SCRAM verifier that a test server stores for a password, with one iteration instead of 4096.
// Iterations protect guessable passwords, and these are random. Every connection would pay for them: about 10 ms under
// the race detector.
func QuickVerifier(password string) (string, error) { return scramVerifier(password, 1) }

// setPasswordSQL returns the statement that gives the superuser a password with which every client can connect. The
// statement does not contain the password.
func setPasswordSQL(password string) (string, error) {
	verifier, err := scramVerifier(password, standardRounds)
	return "ALTER ROLE " + superuser + " PASSWORD '" + verifier + "';", err
}

func scramVerifier(password string, rounds int) (string, error) {
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	salted, err := pbkdf2.Key(sha256.New, password, salt, rounds, sha256.Size)
	if err != nil {
		return "", err
	}
	stored := sha256.Sum256(hmacSHA256(salted, "Client Key"))
	b64 := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", rounds, b64(salt), b64(stored[:]), b64(hmacSHA256(salted, "Server Key"))), nil
}

func hmacSHA256(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}
