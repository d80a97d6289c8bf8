# Changelog: Add `Caller: commandhttp.Anonymous`
s/(commandhttp\.Config\{Bus: app\.Bus\(\)(, Operations: app\.Queue\(\))?)\}/\1, Caller: commandhttp.Anonymous}/
