package redisstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	// trimEvery is the number of messages between two trims. Redis trims in nodes of 100 entries.
	trimEvery = 100
	// trimLimit bounds the time for which a trim blocks the server.
	trimLimit = 10_000
)

// isUnavailable reports whether err means that the user may not run a command, or that the server lacks it.
func isUnavailable(err error) bool {
	return redis.HasErrorPrefix(err, "NOPERM") || redis.HasErrorPrefix(err, "unknown command") || redis.HasErrorPrefix(err, "unknown subcommand")
}

// millis returns the time part of an entry ID.
func millis(id string) int64 {
	text, _, _ := strings.Cut(id, "-")
	ms, _ := strconv.ParseInt(text, 10, 64)
	return ms
}

// planTrim adds trim options to a batch with a hundredth XADD. They remove the entries beyond MaxLen that no group needs.
// The last entry gets them, so that a server that refuses them stores nothing behind the refused entry.
func (d *driver) planTrim(ctx context.Context, batch []*redis.XAddArgs) error {
	entry := batch[len(batch)-1]
	size := uint64(len(batch))
	counter, _ := d.published.LoadOrStore(entry.Stream, new(atomic.Uint64))
	if last := counter.(*atomic.Uint64).Add(size) - 1; last%trimEvery >= size {
		return nil
	}
	entry.Approx = true
	if d.cfg.AllowDataLoss {
		entry.MaxLen = d.cfg.MaxLen
		return nil
	}
	length, err := d.client.XLen(ctx, entry.Stream).Result()
	if length > 0 { // the groups of a missing stream cannot be read
		length += int64(size - 1)
	}
	if err == nil && length <= d.cfg.MaxLen {
		return nil
	}
	var needed string
	if err == nil {
		needed, err = d.oldestNeeded(ctx, entry.Stream)
	}
	switch {
	case isUnavailable(err): // an unbounded stream would stop the whole server; subscribers report the loss
		entry.MaxLen = d.cfg.MaxLen
	case err != nil:
		return err
	case needed == "":
		entry.MaxLen = d.cfg.MaxLen
	default:
		entry.MinID, entry.Limit = needed, min(length-d.cfg.MaxLen, trimLimit)
	}
	return nil
}

// oldestNeeded returns the ID below which entries may be trimmed, because all groups have acknowledged them or they are
// older than [broker.Retention]. It returns "" for a stream without groups.
func (d *driver) oldestNeeded(ctx context.Context, stream string) (string, error) {
	groups, err := d.client.XInfoGroups(ctx, stream).Result()
	if err != nil || len(groups) == 0 {
		return "", err
	}
	oldest := millis(groups[0].LastDeliveredID)
	for _, group := range groups {
		oldest = min(oldest, millis(group.LastDeliveredID))
		if group.Pending > 0 {
			pending, err := d.client.XPending(ctx, stream, group.Name).Result()
			if err != nil {
				return "", err
			}
			if pending.Count > 0 {
				oldest = min(oldest, millis(pending.Lower))
			}
		}
	}
	return fmt.Sprintf("%d-0", max(oldest, time.Now().Add(-broker.Retention).UnixMilli())), nil
}

// reportTrimmed reports entries that were removed before a group had read them. It needs Redis 7 and the permission to
// run XINFO.
func (d *driver) reportTrimmed(ctx context.Context, client *redis.Client, stream, group string) {
	info, err := client.XInfoStream(ctx, stream).Result()
	if err != nil {
		return
	}
	groups, _ := client.XInfoGroups(ctx, stream).Result()
	for _, g := range groups {
		lost := info.EntriesAdded - info.Length - g.EntriesRead
		if g.Name == group && g.EntriesRead > 0 && lost > 0 && (info.Length == 0 || millis(g.LastDeliveredID) <= millis(info.FirstEntry.ID)) {
			d.losses.Report(stream, group, fmt.Sprintf("%d entries were trimmed before group %q had read them", lost, group), trimRemedy)
		}
	}
}

const trimRemedy = "publish the lost messages again; let only Daybook trim the stream, and allow its publishers XLEN, XINFO and XPENDING"

// checkSettings refuses a stream that the server may delete as a whole.
func (d *driver) checkSettings(ctx context.Context, client *redis.Client, stream string) error {
	if d.cfg.AllowDataLoss {
		return nil
	}
	losses, err := deletionRisks(ctx, client, stream)
	return cmp.Or(err, broker.RefusalWithOptOut(losses))
}

// warnAboutSettings logs a warning if the server may delete the stream as a whole.
func (d *driver) warnAboutSettings(ctx context.Context, stream string) error {
	if d.cfg.AllowDataLoss {
		return nil
	}
	losses, err := deletionRisks(ctx, d.client, stream)
	d.checks.Warn(stream, losses)
	return err
}

// deletionRisks lists the settings under which the server deletes a whole stream, as far as the user may read them. It uses
// INFO, because managed servers disable CONFIG.
func deletionRisks(ctx context.Context, client *redis.Client, stream string) (losses []broker.Loss, _ error) {
	memory := client.InfoMap(ctx, "memory")
	if err := memory.Err(); err != nil && !isUnavailable(err) {
		return nil, err
	}
	if policy := memory.Item("Memory", "maxmemory_policy"); strings.HasPrefix(policy, "allkeys-") && memory.Item("Memory", "maxmemory") != "0" {
		losses = append(losses, broker.Loss{
			Cause: "Redis has maxmemory-policy " + policy + ", which evicts whole streams", Remedy: "set maxmemory-policy noeviction", Refuse: true,
		})
	}
	ttl, err := client.PTTL(ctx, stream).Result()
	if err != nil && !isUnavailable(err) {
		return nil, err
	}
	if ttl > 0 {
		losses = append(losses, broker.Loss{Cause: "the Redis stream has an expiry time", Remedy: "remove it with PERSIST", Refuse: true})
	}
	return losses, nil
}

// Audit implements [broker.Auditor].
func (d *driver) Audit(ctx context.Context, topic, durable string) ([]broker.Loss, error) {
	client := connect(ctx, d.options)
	defer client.Close()
	losses, err := deletionRisks(ctx, client, topic)
	if err != nil {
		return nil, err
	}
	persistence := client.InfoMap(ctx, "persistence")
	if err := persistence.Err(); isUnavailable(err) {
		losses = slices.Insert(losses, 0, broker.Loss{
			Cause: "the Redis server's eviction policy and persistence cannot be read", Remedy: "allow the user INFO", Unknown: true,
		})
	} else if err != nil {
		return nil, err
	}
	const remedy = "set appendonly yes and appendfsync always"
	if persistence.Item("Persistence", "aof_enabled") == "0" {
		losses = append(losses, broker.Loss{Cause: "Redis has appendonly no, so a crash loses confirmed messages", Remedy: remedy})
	} else if settings, err := client.ConfigGet(ctx, "appendfsync").Result(); err != nil && !isReply(err) {
		return nil, err
	} else if mode := settings["appendfsync"]; mode != "" && mode != "always" {
		losses = append(losses, broker.Loss{Cause: "Redis has appendfsync " + mode + ", so a power failure loses confirmed messages", Remedy: remedy})
	}
	return append(losses, d.losses.Last(topic, durable)...), nil
}

// isReply reports whether err is an error reply from the server.
func isReply(err error) bool {
	_, ok := errors.AsType[redis.Error](err)
	return ok
}
