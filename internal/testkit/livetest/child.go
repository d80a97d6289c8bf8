package livetest

import (
	"cmp"
	"context"
	"fmt"
	"os"
	ossignal "os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// The environment through which Spawn passes a Child to RunChild.
const (
	envURL     = "DAYBOOK_LIVETEST_URL"
	envRole    = "DAYBOOK_LIVETEST_ROLE"
	envAt      = "DAYBOOK_LIVETEST_AT"
	envOptions = "DAYBOOK_LIVETEST_OPTIONS"
)

// Worker is the child process's view of the [Child] that started it.
type Worker struct {
	Pool     *pgxpool.Pool
	Store    *pgstore.Store
	Role, At string
	// Lease, BatchSize and Extra come from [Child.Options].
	Lease     time.Duration
	BatchSize int
	Extra     string
}

// RunChild calls run and exits if [Spawn] started this process with a database. Otherwise it returns. Call it first in
// TestMain.
func RunChild(run func(context.Context, Worker) error) {
	if os.Getenv(envURL) == "" {
		return
	}
	w, err := openWorker(context.Background())
	if err == nil {
		err = run(context.Background(), w)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(3)
	}
	os.Exit(0)
}

func openWorker(ctx context.Context) (w Worker, err error) {
	words := append(strings.SplitN(cmp.Or(os.Getenv(envOptions), "0 0"), " ", 3), "", "")
	w.Role, w.At, w.Extra = os.Getenv(envRole), os.Getenv(envAt), words[2]
	if w.Lease, err = time.ParseDuration(words[0]); err != nil {
		return w, err
	}
	if w.BatchSize, err = strconv.Atoi(words[1]); err != nil {
		return w, err
	}
	if w.Pool, err = Pool(ctx, os.Getenv(envURL), 8); err != nil {
		return w, err
	}
	w.Store, err = pgstore.New(ctx, w.Pool, pgstore.Config{})
	return w, err
}

// Pool opens a pool of at most n connections, for use in a child process.
func Pool(ctx context.Context, url string, n int32) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = n
	return pgxpool.NewWithConfig(ctx, cfg)
}

// SignalAt returns a function for a child process to call at each named crash point. at is "point:n:kill" or
// "point:n:stop". The nth time that the process reaches that point, it prints "at point" and kills or suspends itself.
// If at is empty, the function does nothing.
//
// When a suspended process is resumed, it calls the onResume functions, prints "awake" and continues.
func SignalAt(at string, onResume ...func()) func(point string) {
	if at == "" {
		return func(string) {}
	}
	parts := strings.Split(at, ":")
	visit, _ := strconv.Atoi(parts[1])
	signal := os.Kill
	if parts[2] == "stop" {
		signal = sigStop
	}
	var visits atomic.Int64
	return func(point string) {
		if point != parts[0] {
			return
		}
		if n := visits.Add(1); n > int64(visit) && signal == os.Kill {
			select {} // the kill is pending, and no other goroutine may pass the point before it takes effect
		} else if n != int64(visit) {
			return
		}
		resumed := make(chan os.Signal, 1)
		ossignal.Notify(resumed, sigContinue)
		fmt.Println("at", point)
		self, _ := os.FindProcess(os.Getpid()) // cannot fail on Unix
		_ = self.Signal(signal)
		<-resumed // signals are asynchronous, so block until SIGCONT; a killed process never gets past this line
		for _, f := range onResume {
			f()
		}
		fmt.Println("awake")
	}
}
