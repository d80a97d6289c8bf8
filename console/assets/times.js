// Shows times in the reader's zone. The server writes them in UTC, which stays in each title.

// wallClock returns the reader's date and time at an instant, as in 2026-01-31T15:04:05.
function wallClock(date) {
  return new Date(date - date.getTimezoneOffset() * 60000).toISOString().slice(0, -5);
}

const zoneFormat = new Intl.DateTimeFormat("en", { timeZoneName: "short" });

function localTime(date) {
  const zone = zoneFormat.formatToParts(date).find((part) => part.type === "timeZoneName").value;
  return `${wallClock(date).replace("T", " ")} ${zone}`;
}

// localizeTimes rewrites the times in a page as the server has sent it. An age, such as "5m ago", keeps its text.
function localizeTimes(root) {
  for (const time of root.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    if (isNaN(date)) continue;
    const local = localTime(date);
    if (/(Z|UTC)$/.test(time.textContent)) time.textContent = local;
    else if (!local.endsWith("UTC")) time.title = `${local}\n${time.title}`;
  }
}

// typedTime captures the date, hour, minute, second and fraction of a time without an offset, and the name of its zone. It
// must match every such form that the server takes.
const typedTime = /^(\d{4}-\d\d-\d\d)(?:(?:T| +)(\d\d?):(\d\d)(?::(\d\d)([.,]\d+)?)? *([A-Z]+)?)?$/;

// withOffset adds the reader's offset to a typed date or time that has none, because the server would read it as UTC. A time
// that was copied from a page has the name of the reader's zone, which decides in the hour that a clock repeats. A time with
// any other name stays as it is.
function withOffset(text) {
  const [, day, hour = "0", minute = "00", second = "00", fraction = "", zone] = typedTime.exec(text.trim()) ?? [];
  const wall = `${day}T${hour.padStart(2, "0")}:${minute}:${second}`;
  const first = new Date(wall).getTime();
  if (isNaN(first)) return text;
  const isShown = (at) => localTime(new Date(at)) === `${wall.replace("T", " ")} ${zone}`;
  const instant = zone ? [first, first + 3600000].find(isShown) : first;
  if (instant === undefined) return text;
  const ahead = new Date(`${wall}Z`) - instant;
  return `${wall}${fraction}${ahead < 0 ? "-" : "+"}${new Date(Math.abs(ahead)).toISOString().slice(11, 16)}`;
}

document.addEventListener("DOMContentLoaded", () => localizeTimes(document));
document.addEventListener("submit", (event) => {
  for (const input of event.target.querySelectorAll("input[data-time]")) input.value = withOffset(input.value);
});
