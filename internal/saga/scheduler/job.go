package scheduler

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga/schedule"
)

const (
	skipGrace      = time.Minute
	defaultTimeout = time.Hour
	maxTenantBytes = 500
	maxNameBytes   = 100
)

// checkedJob is a validated Job with its defaults applied.
type checkedJob struct {
	schedule.Job
	calendar calendar
	policy   retry.Policy
}

func checkJob(j schedule.Job) (checkedJob, error) {
	f := service.ConfigErrors{Prefix: fmt.Sprintf("schedule: job %q: ", j.Name)}
	if j.Name == "" || len(j.Name) > maxNameBytes || strings.ContainsFunc(j.Name, isInvalidNameRune) {
		f.Addf("Name: is invalid: use 1 to %d letters, digits, dashes, dots and underscores", maxNameBytes)
	}
	checked := checkedJob{Job: j, policy: retry.Policy{Attempts: j.Attempts, Base: j.RetryBase, Cap: j.RetryCap}}
	checked.Zone, checked.Overlap = cmp.Or(j.Zone, "UTC"), cmp.Or(j.Overlap, schedule.Forbid)
	checked.Timeout, checked.Workers = cmp.Or(j.Timeout, defaultTimeout), cmp.Or(j.Workers, defaultWorkers)
	var err error
	if checked.calendar, err = parseCalendar(j.Cron, checked.Zone); err != nil {
		f.Addf("%w", err)
	} else if _, err := checked.calendar.forTenant(j.Name, "").next(validationStart); err != nil {
		f.Addf("Cron: %q: never matches: write a day that exists", j.Cron)
	}
	switch j.Missed {
	case schedule.Once, schedule.Skip, schedule.All:
	case "":
		f.Addf("Missed: is not set: write Missed: schedule.All to run every slot that an outage has missed, " +
			"schedule.Once to run only the latest, or schedule.Skip to run none that is late")
	default:
		f.Addf("Missed: %q: is not known: use Once, Skip or All", j.Missed)
	}
	f.Require(checked.Overlap == schedule.Forbid || checked.Overlap == schedule.Allow || checked.Overlap == schedule.Replace, "Overlap: %q: is not known: use Forbid, Allow or Replace", j.Overlap)
	if checked.Missed == schedule.All && checked.Overlap == schedule.Replace {
		f.Addf("Overlap: %q: contradicts Missed %q, because each overdue slot would replace the previous one: use Once or Forbid", schedule.Replace, schedule.All)
	}
	f.Require(j.TooLate >= 0, "TooLate: %v: must not be negative: leave it out for no limit", j.TooLate)
	f.Require(j.Timeout >= 0, "Timeout: %v: must be above 0, or 0 for %v", j.Timeout, defaultTimeout)
	service.InRange(&f, "Workers", j.Workers, 1, maxWorkers, defaultWorkers)
	err = checked.policy.Validate()
	f.Require(err == nil, "Attempts, RetryBase, RetryCap: %w", err)
	f.Require(!j.EveryTenant || j.Tenants == nil, "EveryTenant: contradicts Tenants: set only one of them")
	f.Require(j.Run != nil, "Run: is nil: set the function to run")
	return checked, f.Err()
}

// validationStart is an arbitrary time from which check searches for a first slot.
var validationStart = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

func isInvalidNameRune(r rune) bool {
	return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '.' || r == '_')
}

func checkTenant(tenant string) error {
	switch {
	case tenant == "":
		return errors.New("a tenant is empty: leave Tenants out for a job without tenants")
	case len(tenant) > maxTenantBytes:
		return fmt.Errorf("the tenant %.50q… has %d bytes: use at most %d", tenant, len(tenant), maxTenantBytes)
	case !safetext.Valid(tenant):
		return fmt.Errorf("the tenant %q is not valid UTF-8 without NUL: use text", tenant)
	}
	return nil
}

func parseCalendar(expression, zone string) (calendar, error) {
	c, err := parseCron(expression)
	if err != nil {
		return calendar{}, fmt.Errorf("field Cron: %q: %w", expression, err)
	}
	if zone == "Local" {
		return calendar{}, fmt.Errorf("field Zone: %q: differs between machines: name a zone, e.g. Europe/Berlin", zone)
	}
	l, err := time.LoadLocation(zone)
	if err != nil {
		return calendar{}, fmt.Errorf("field Zone: %q: is not known: use a name of the IANA database, e.g. Europe/Berlin: %w", zone, err)
	}
	return calendar{c, l}, nil
}
