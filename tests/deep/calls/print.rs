//! Prints a program as an indented tree, and its history as a list of events.

use std::fmt::{self, Display, Formatter};

use crate::history::{History, NEVER};
use crate::program::{Action, Lock, Mode, Step, USUAL_LEASE};

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Action::Call(lock) = &self.action {
            writeln!(f, "#{} {lock}", self.id)?;
        } else {
            writeln!(f, "{:?}", self.action)?;
        }
        for child in &self.children {
            for line in child.to_string().lines() {
                writeln!(f, "  {line}")?;
            }
        }
        Ok(())
    }
}

impl Display for Lock {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.form, self.keys)?;
        let times = [
            ("once", self.once),
            ("wait", self.wait),
            ("lease", (self.lease != USUAL_LEASE).then_some(self.lease)),
            ("max_hold", self.max_hold),
            ("min_hold", self.min_hold),
        ];
        for (name, time) in times {
            if let Some(time) = time {
                write!(f, " {name}={time}")?;
            }
        }
        let flags = [
            ("reject", self.mode == Mode::Reject),
            ("skip", self.mode == Mode::Skip),
            ("refuse", self.refuses),
            ("watchdog=false", self.is_unrenewed),
            ("permits", self.has_permits()),
            ("read", self.is_shared && !self.has_permits()),
            ("background", self.in_background),
            ("continue", self.continues),
        ];
        for (name, is_set) in flags {
            if is_set {
                write!(f, " {name}")?;
            }
        }
        Ok(())
    }
}

impl Display for History {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut events = vec![(self.gave_up, "the program hangs".to_owned())];
        for call in &self.calls {
            let id = call.step;
            let mark = if call.found_mark { " after a mark" } else { "" };
            events.push((call.called, format!("#{id} is called")));
            events.push((call.started, format!("#{id} starts{mark}")));
            events.push((call.released, format!("#{id} releases early")));
            events.push((call.ended, format!("#{id} body: {:?}", call.body)));
            events.push((call.returned, format!("#{id} call: {:?}", call.outcome)));
        }
        for outage in &self.outages {
            let manager = outage.manager;
            events.push((
                outage.started,
                format!("manager {manager}: {:?}", outage.fault),
            ));
            events.push((outage.healed, format!("manager {manager}: healed")));
        }
        for (key, at) in &self.forgotten {
            events.push((*at, format!("the backend loses {key}")));
        }
        if let Some(shutdown) = &self.shutdown {
            events.push((shutdown.requested, "the shutdown starts".to_owned()));
            events.push((shutdown.returned, "the shutdown returns".to_owned()));
        }
        for line in &self.lines {
            let key = line.key.unwrap_or('-');
            events.push((line.at, format!("{} {key}: {:.70}", line.level, line.text)));
        }
        events.retain(|(at, _)| *at != NEVER);
        events.sort();
        for (at, text) in events {
            writeln!(f, "{:>6} ms  {text}", at.ms)?;
        }
        let end = &self.end;
        writeln!(
            f,
            "At the end: marked {:?}, stored {:?}, busy {:?}",
            end.marked, end.stored, end.busy
        )
    }
}
