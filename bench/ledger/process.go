package ledger

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	serverVar   = "DAYBOOK_BENCH_LEDGER_SERVER"
	databaseVar = "DAYBOOK_BENCH_LEDGER_DATABASE"
)

// process is a second copy of this program with its own App. It reads one load after another, and answers each with a
// tally.
type process struct {
	cmd     *exec.Cmd
	loads   io.WriteCloser
	tallies *json.Decoder
}

func startProcess(ctx context.Context, pool *pgxpool.Pool) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), serverVar+"="+pool.Config().ConnString(), databaseVar+"="+pool.Config().ConnConfig.Database)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &process{cmd: cmd, loads: input, tallies: json.NewDecoder(output)}, cmd.Start()
}

// sendBeside runs half of the callers in p, and the other half on first.
func (p *process) sendBeside(ctx context.Context, first *bank, l load) (tally, error) {
	l.Callers /= 2
	if err := json.NewEncoder(p.loads).Encode(l); err != nil {
		return tally{}, fmt.Errorf("second process: %w", err)
	}
	sent := first.send(ctx, l)
	var other tally
	if err := p.tallies.Decode(&other); err != nil {
		return sent, fmt.Errorf("second process: %w", err)
	}
	fmt.Printf("  transfers by process: %d and %d\n", len(sent.Latencies), len(other.Latencies))
	sent.add(other)
	return sent, nil
}

func (p *process) stop() error { return errors.Join(p.loads.Close(), p.cmd.Wait()) }

// IsSecondProcess reports whether [Processes] started this program. It must then call [RunSecondProcess].
func IsSecondProcess() bool { return os.Getenv(serverVar) != "" }

// RunSecondProcess sends the transfers that the first process asks for, until that closes the standard input.
func RunSecondProcess(ctx context.Context) (err error) {
	cfg, err := pgxpool.ParseConfig(os.Getenv(serverVar))
	if err != nil {
		return err
	}
	cfg.ConnConfig.Database = os.Getenv(databaseVar)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	bank := newBank(pool)
	defer bank.app.Close()
	stop := bank.start(ctx)
	defer func() { err = errors.Join(err, stop()) }()
	loads := json.NewDecoder(os.Stdin)
	for loads.More() {
		var l load
		if err := loads.Decode(&l); err != nil {
			return err
		}
		if err := json.NewEncoder(os.Stdout).Encode(bank.send(ctx, l)); err != nil {
			return err
		}
	}
	return nil
}
