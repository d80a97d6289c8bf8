package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// sumByDay computes the expected revenue of a log in UTC, without the example's reader or decimals.
func sumByDay(t *testing.T, log string) (lines string, totalCents int) {
	data, err := os.ReadFile(log)
	exampletest.Check(t, err)
	rows, err := csv.NewReader(bytes.NewReader(data)).ReadAll()
	exampletest.Check(t, err)
	cents := map[string]int{}
	for _, row := range rows[1:] {
		field := func(name string) string { return row[slices.Index(rows[0], name)] }
		if field(activityColumn) == "place order" {
			price, err := strconv.ParseFloat(field(priceColumn), 64)
			exampletest.Check(t, err)
			cents[field(timeColumn)[:len(time.DateOnly)]] += int(math.Round(100 * price))
		}
	}
	for _, day := range slices.Sorted(maps.Keys(cents)) {
		lines += fmt.Sprintf("%s,%d.%02d\n", day, cents[day]/100, cents[day]%100)
		totalCents += cents[day]
	}
	return lines, totalCents
}

func (c cli) checkRevenue(lines string, flags ...string) {
	c.t.Helper()
	if diff := cmp.Diff("day,value\n"+lines, c.run(append([]string{"revenue", "-o", "csv"}, flags...)...)); diff != "" {
		c.t.Errorf("revenue (-want +got):\n%s", diff)
	}
}

func TestRevenueIncludesEarlierImports(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	log, wantTotal := largestLog(), 4_631_233_45
	if log == sample {
		wantTotal = 17_050_22
	}
	want, total := sumByDay(t, log)
	if total != wantTotal {
		t.Errorf("the days sum to %d cents, want %d", total, wantTotal)
	}
	data, err := os.ReadFile(log)
	exampletest.Check(t, err)
	commands, err := readLog(bytes.NewReader(data), nil)
	exampletest.Check(t, err)

	c := cli{t, exampletest.Database(t)}
	app := daybook.New(c.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	earlier := shop{app: app, repositories: map[kind]*aggregate.Repository[Object, Event]{
		orderKind: daybook.Aggregate(app, orderType), itemKind: daybook.Aggregate(app, itemType),
	}}
	app.Project(ordersView(defaultSchema, "readmodels"), activityView(defaultSchema, "readmodels"))
	exampletest.Check(t, app.Migrate(t.Context()))
	exampletest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		_, err := earlier.replay(ctx, slices.DeleteFunc(commands, func(c command) bool { return c.Activity != placeOrder }))
		return err
	}))
	c.checkRevenue(want)
}

func TestRevenueOfSeveralFiles(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	c := cli{t, exampletest.Database(t)}
	c.run("import", writeLog(t, placed+"2,place order,2025-03-02 00:00:00Z,c,8,,10\n3,place order,2925-01-01 00:00:00Z,d,9,,0\n"))
	c.run("import", writeLog(t, "1,place order,2025-03-02 00:59:59+01:00,e,10,,0.5\n2,place order,1999-12-31 09:00:00Z,f,11,,3\n"))
	c.checkRevenue("1999-12-31,3.00\n2025-03-01,1251.00\n2025-03-02,10.00\n2925-01-01,0.00\n")
	wantText(t, c.run("revenue", "-o", "json"), `[{"day":"1999-12-31","value":"3.00"},`)
	c.checkRevenue("", "--schema", "other")

	c.run("import", writeLog(t, "1,place order,1925-03-01 09:00:00Z,g,12,,1"))
	_, err := c.try("revenue")
	wantText(t, err, `order-12" counts toward no day`)
	_, err = c.try("revenue", "-o", "xml")
	wantText(t, err, `--output "xml" is unknown`)
}
