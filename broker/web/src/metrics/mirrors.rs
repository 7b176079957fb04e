//! The metric of mirrors. The brokers have it, because a process that has died reports nothing.

use millrace_service::Service;
use millrace_service::report::MirrorProblem;

use super::exposition::{Exposition, Labels};

pub(super) fn write_metrics(exposition: &mut Exposition, service: &Service) {
    exposition.start_gauge(
        "millrace_mirror_problem",
        "1 if a mirror has this problem in a partition that this broker leads: stopped, silent, lagging or late_records.",
    );
    for (topic, problems) in service.judge_mirrors() {
        for kind in MirrorProblem::ALL {
            let labels = Labels::new(&[("topic", &topic), ("problem", &kind.label())]);
            exposition.write_sample(&labels, i64::from(problems.contains(kind)));
        }
    }
}
