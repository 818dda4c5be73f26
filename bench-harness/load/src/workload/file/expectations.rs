//! Reads the `[[expect]]` entries of a workload file.

use super::Reader;
use crate::verdict::{Bound, Expectation, FIGURES, Figure, Unit};
use crate::workload::field::Field;

impl Reader<'_> {
    pub(super) fn add_expectations(&mut self, field: &Field) -> Result<(), String> {
        let figures = FIGURES.each_ref().map(|it| it.key).join(" ");
        let table = field.table(&format!("series phase {figures}"))?;
        let names = self.workload.series_names();
        let series = table.read("series", |it| it.one_of(&names))?;
        let phase = table.read("phase", |it| it.one_of(&self.phase_names()))?;
        // A run with one phase reports only its totals.
        let phase = phase.filter(|_| self.workload.phases.len() > 1);

        let mut added = Vec::new();
        for figure in &FIGURES {
            let Some(field) = table.get(figure.key) else {
                continue;
            };
            let chosen: Vec<usize> = (0..names.len())
                .filter(|index| series.is_none_or(|it| it == *index))
                .filter(|index| !figure.is_check || self.workload.has_check(*index, figure.key))
                .collect();
            if chosen.is_empty() {
                return Err(field.wrong("name a series of consumers that follow the run's records"));
            }
            if figure.is_check && phase.is_some() {
                return Err(field.wrong("remove the phase, because this counts in the whole run"));
            }

            let bound = bound(field, figure)?;
            added.extend(chosen.into_iter().map(|series| Expectation {
                series,
                phase,
                figure,
                bound,
                origin: format!("line {}", field.line),
            }));
        }

        if added.is_empty() {
            return Err(field.fault(format!("this entry expects nothing; add one of {figures}")));
        }
        self.workload.expectations.append(&mut added);
        Ok(())
    }
}

fn bound(field: &Field, figure: &Figure) -> Result<Bound, String> {
    if let Some(ratio) = field.text()?.strip_suffix('x') {
        let ratio = ratio
            .trim()
            .parse()
            .ok()
            .filter(|it| (0.0..=1e6).contains(it));
        let remedy = "write a multiple of the baseline like \"1.2x\"";
        return ratio
            .map(Bound::OfBaseline)
            .ok_or_else(|| field.wrong(remedy));
    }

    Ok(Bound::Absolute(match figure.unit {
        Unit::Microseconds => field.seconds()? * 1e6,
        Unit::PerSecond => field.number(0.0..=1e12)?,
        Unit::Records => field.number(0.0..=f64::INFINITY)?,
    }))
}
