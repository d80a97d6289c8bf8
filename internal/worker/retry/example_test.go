package retry_test

import (
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

func ExamplePolicy() {
	policy := retry.Policy{}
	half := func() float64 { return 0.5 } // real callers pass nil or rand.Float64
	for failed := 1; !policy.Exhausted(failed); failed++ {
		fmt.Println(failed, "failed: retry after", policy.Delay(failed, half))
	}
	// Output:
	// 1 failed: retry after 500ms
	// 2 failed: retry after 1s
	// 3 failed: retry after 2s
	// 4 failed: retry after 4s
}

func ExampleBudget() {
	budget := retry.Budget{Share: 0.2, Floor: 1}
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	budget.RecordFirstAttempts(now, 60)
	retries := 0
	for {
		ok, wait := budget.AllowRetry(now)
		if !ok {
			fmt.Println(retries, "retries for 60 first attempts; the next is postponed by", wait)
			return
		}
		retries++
	}
	// Output: 12 retries for 60 first attempts; the next is postponed by 10s
}

func ExampleDrain() {
	for _, workers := range []float64{15, 12, 10} {
		fmt.Println(workers, "workers:", retry.Drain(36_000, workers*100, 1000))
	}
	// Output:
	// 15 workers: 72 s
	// 12 workers: 180 s
	// 10 workers: never
}

func ExampleChain() {
	err := fmt.Errorf("book transfer 17: %w", fmt.Errorf("debit: %w", errors.New("account is closed")))
	for _, text := range retry.Chain(err) {
		fmt.Println(text)
	}
	// Output:
	// book transfer 17: debit: account is closed
	// debit: account is closed
	// account is closed
}

func ExampleFingerprint() {
	group := func(text string) string { return retry.Fingerprint("balances", eventstore.Permanent, errors.New(text)) }
	fmt.Println(group(`account 17 is closed`) == group(`account 4711 is closed`))
	fmt.Println(group(`account 17 is closed`) == group(`account 17 is unknown`))
	// Output:
	// true
	// false
}
