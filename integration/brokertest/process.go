package brokertest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"testing"
	"time"
)

// roleVariable holds the role of a child process as JSON. It is empty in the test's own process.
const roleVariable = "DAYBOOK_INTEGRATION_ROLE"

// Main runs the package's tests or, in a child process, the role that the process was started for. Call it from
// TestMain.
func Main(m *testing.M, c Clients) {
	text := os.Getenv(roleVariable)
	if text == "" {
		os.Exit(m.Run())
	}
	var r role
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the test's process ends
		os.Exit(4)
	}()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := runRole(ctx, c, r, os.Stdout); err != nil {
		fmt.Fprintln(os.Stdout, "failed:", err)
		os.Exit(3)
	}
	os.Exit(0)
}

// process is a child process, or a goroutine that replaces one if [Clients.InProcess] is set.
type process struct {
	log  string
	kill func()
	stop func() error // requests a graceful shutdown and waits for it
}

// startChild runs a role in a child process of the test binary.
func startChild(r role, log string) (*process, error) {
	text, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(exe, "-test.run=^$")
	cmd.Env = append(os.Environ(), roleVariable+"="+string(text))
	return launch(cmd, log)
}

// launch starts a command that exits when its standard input is closed.
func launch(cmd *exec.Cmd, log string) (*process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() {
		err := cmd.Wait()
		_ = in.Close() // Wait has already closed it
		ended <- err
	}()
	p := &process{log: log}
	p.kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill() // fails if the process has already exited
		<-ended
	})
	p.stop = func() error {
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			return err
		}
		timer := time.NewTimer(waitTimeout)
		defer timer.Stop()
		select {
		case err := <-ended:
			ended <- nil // kill also receives from this channel
			return err
		case <-timer.C:
			p.kill()
			return fmt.Errorf("the process did not exit within %v", waitTimeout)
		}
	}
	return p, nil
}

// startInProcess runs a role in a goroutine of this process.
func (c Clients) startInProcess(r role, log string) (*process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		err := runRole(ctx, c, r, out)
		if err != nil {
			_, _ = fmt.Fprintln(out, "failed:", err)
		}
		ended <- errors.Join(err, out.Close())
	}()
	p := &process{log: log}
	stop := sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	p.kill = func() { _ = stop() } // the role's error is in its log
	p.stop = stop
	return p, nil
}
