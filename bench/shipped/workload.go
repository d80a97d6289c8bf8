package shipped

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/bench/callers"
)

const (
	// Callers is the number of concurrent callers of [Service.Rate].
	Callers  = 32
	accounts = 1000
	// openedTogether is the number of accounts that one entry opens. It is even, so that the entry balances.
	openedTogether = 50
)

func (s *Service) openAccounts(ctx context.Context) error {
	for first := 0; first < accounts; first += openedTogether {
		amounts := map[int]int64{}
		for account := first; account < first+openedTogether; account += 2 {
			amounts[account], amounts[account+1] = 1000, -1000
		}
		if _, err := s.post(ctx, amounts); err != nil {
			return err
		}
	}
	return s.audit(ctx)
}

// transfer moves a random amount between two random accounts.
func (s *Service) transfer(ctx context.Context) (to int, token string, err error) {
	from := rand.N(accounts)
	to = (from + 1 + rand.N(accounts-1)) % accounts
	amount := 1 + rand.Int64N(100)
	token, err = s.post(ctx, map[int]int64{from: -amount, to: amount})
	return to, token, err
}

// audit waits for the views that the API reads, and checks every balance.
func (s *Service) audit(ctx context.Context) error {
	to, token, err := s.transfer(ctx)
	if err != nil {
		return err
	}
	for _, path := range []string{"/accounts/" + accountName(to) + "/statement?month=2025-01&wait=30s", "/search?q=absent&wait=30s"} {
		if _, err := s.get(ctx, path, token); err != nil {
			return err
		}
	}
	return s.checkBalances(ctx, "/balances?wait=30s", token, 0, accounts-1)
}

// Rate sends transfers for d, and returns their number per second. The time lasts until the views have them all.
func (s *Service) Rate(ctx context.Context, d time.Duration) (float64, error) {
	var sent atomic.Int64
	began := time.Now()
	_, err := callers.PerSecond(ctx, Callers, d, func(ctx context.Context, _, _ int) error {
		sent.Add(1)
		_, _, err := s.transfer(ctx)
		return err
	})
	if err == nil {
		err = s.audit(ctx)
	}
	return float64(sent.Load()) / time.Since(began).Seconds(), err
}

// Lone repeats a transfer and the token read of its balance for d, and returns their median time in milliseconds.
func (s *Service) Lone(ctx context.Context, d time.Duration) (float64, error) {
	var times []time.Duration
	_, err := callers.PerSecond(ctx, 1, d, func(ctx context.Context, _, _ int) error {
		began := time.Now()
		to, token, err := s.transfer(ctx)
		if err == nil {
			err = s.checkBalances(ctx, "/balances/"+accountName(to), token, to, to)
		}
		times = append(times, time.Since(began))
		return err
	})
	if err != nil {
		return 0, err
	}
	slices.Sort(times)
	return times[len(times)/2].Seconds() * 1000, s.audit(ctx)
}
