# Changelog: Add `Missed: schedule.Once` to keep
/schedule\.Job\{/s/, Run: /, Missed: schedule.Once, Run: /
