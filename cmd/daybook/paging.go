package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/bulk"
)

// paging holds the flags --limit and --after.
type paging struct {
	limit int
	after string
}

func (p *paging) addFlags(cmd *cobra.Command, limitUsage string) {
	cmd.Flags().IntVar(&p.limit, "limit", bulk.DefaultLimit, limitUsage)
	cmd.Flags().StringVar(&p.after, "after", "", "continue from the `CURSOR` that the previous page printed; use the same filters")
}

func (p paging) validate() error {
	if p.limit < 1 {
		return fmt.Errorf("--limit %d: must be at least 1", p.limit)
	}
	return nil
}

// readPages reads pages until it has p.limit items or reaches the end. It returns the items and the next cursor.
func readPages[T any](p paging, read func(after string, limit int) ([]T, string, error)) ([]T, string, error) {
	all := []T{}
	for {
		page, next, err := read(p.after, min(p.limit-len(all), bulk.MaxLimit))
		all, p.after = append(all, page...), next
		if err != nil || next == "" || len(all) >= p.limit {
			return all, next, err
		}
	}
}
