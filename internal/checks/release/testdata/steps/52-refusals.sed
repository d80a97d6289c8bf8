# Changelog: Add `.IgnoreRefusals()` to each trigger
/saga\.NewReactor\("take-out"/s/saga\.WhenEach\(takeOut\)/&.IgnoreRefusals()/
