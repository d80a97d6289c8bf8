package main

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

// capacityCommand returns "daybook plan", which estimates workers and storage without a database.
func capacityCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan",
		Short: "Estimate the workers and storage that a load needs",
		Long:  "Estimates capacity from the figures that you give. It needs no database.",
		Example: "  daybook plan workers --rate 2000 --duration 150ms --slots 20\n" +
			"  daybook plan storage --rate 20000 --bytes 1000 --days 7",
		Args: cobra.NoArgs,
		RunE: showHelp,
	}
	cmd.AddCommand(planWorkersCommand(s), planStorageCommand(s))
	return cmd
}

// minQuantity and maxQuantity bound the numbers that the flags accept.
const minQuantity, maxQuantity = 1e-6, 1e12

// quantities parses flags as exact fractions and collects the errors. With floats, 21 ÷ 0.7 would round up to 31.
type quantities struct {
	cmd *cobra.Command
	err error
}

func (q *quantities) text(name string) string {
	return strings.TrimSpace(q.cmd.Flag(name).Value.String())
}

// optional parses the flag if it was given, and returns nil otherwise.
func (q *quantities) optional(name string, parse func(string) *big.Rat) *big.Rat {
	if !q.cmd.Flags().Changed(name) {
		return nil
	}
	return parse(name)
}

// reject records that the flag is missing or invalid, and returns nil.
func (q *quantities) reject(name, remedy string) *big.Rat {
	problem := "is required"
	if q.cmd.Flags().Changed(name) {
		problem = strconv.Quote(q.text(name))
	}
	q.err = errors.Join(q.err, fmt.Errorf("--%s %s: give %s", name, problem, remedy))
	return nil
}

// parseDecimal returns nil unless text is a number from low to high.
func parseDecimal(text string, low, high float64) *big.Rat {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(f) || f < low || f > high {
		return nil
	}
	exact, _ := new(big.Rat).SetString(strconv.FormatFloat(f, 'g', -1, 64)) // every finite float parses
	return exact
}

func (q *quantities) positive(name string) *big.Rat {
	if n := parseDecimal(q.text(name), minQuantity, maxQuantity); n != nil {
		return n
	}
	return q.reject(name, "a number from 0.000001 to 1e12, without commas or a unit")
}

func (q *quantities) integer(name string, low float64) *big.Rat {
	if n := parseDecimal(q.text(name), low, maxQuantity); n != nil && n.IsInt() {
		return n
	}
	return q.reject(name, fmt.Sprintf("a whole number from %g to 1e12, without commas or a unit", low))
}

func (q *quantities) count(name string) *big.Rat { return q.integer(name, 0) }

func (q *quantities) fraction(name string) *big.Rat {
	text, percent := strings.CutSuffix(q.text(name), "%")
	if percent {
		text += "e-2"
	}
	if n := parseDecimal(text, minQuantity, 1); n != nil {
		return n
	}
	return q.reject(name, "a fraction above 0 and at most 1, such as 0.7 or 70%")
}

func (q *quantities) seconds(name string) *big.Rat {
	if d, err := time.ParseDuration(q.text(name)); err == nil && d > 0 {
		return big.NewRat(int64(d), int64(time.Second))
	}
	return q.reject(name, "a positive duration with a unit, such as 150ms or 2s")
}

func multiply(a, b *big.Rat) *big.Rat { return new(big.Rat).Mul(a, b) }
func divide(a, b *big.Rat) *big.Rat   { return new(big.Rat).Quo(a, b) }
func roundDown(n *big.Rat) int64      { return new(big.Int).Div(n.Num(), n.Denom()).Int64() }
func roundUp(n *big.Rat) int64        { return -roundDown(new(big.Rat).Neg(n)) }

func toFloat(n *big.Rat) float64 {
	f, _ := n.Float64()
	return f
}

// drainSeconds returns the estimate of [retry.Drain] rounded up to seconds, or nil if the backlog never drains. Equal
// rates stay equal as floats, because each is rounded only once.
func drainSeconds(backlog int64, capacity, arrivals *big.Rat) (*int64, error) {
	e := retry.Drain(max(backlog, 1), toFloat(capacity), toFloat(arrivals)) // an overload is reported even without a backlog
	switch {
	case e.Never:
		return nil, nil
	case backlog == 0:
		return new(int64), nil
	case e.ETA == math.MaxInt64:
		return nil, errors.New("would take more than 292 years")
	}
	return new(max(1, int64(math.Ceil(e.ETA.Round(10*time.Microsecond).Seconds())))), nil // Round removes floating-point error
}

func formatSeconds(seconds int64) string {
	const hour, day = 3600, 86400
	switch {
	case seconds < hour:
		return formatNumber(seconds) + " s"
	case seconds < 3*day:
		return formatNumber(float64(seconds)/hour) + " h"
	}
	return formatNumber(float64(seconds)/day) + " days"
}
