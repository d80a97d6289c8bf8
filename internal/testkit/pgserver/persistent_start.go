package pgserver

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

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
