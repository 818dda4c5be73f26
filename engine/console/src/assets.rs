//! The files of the pages, embedded as they are in `web`.

use axum::http::header;
use axum::response::{IntoResponse, Response};

macro_rules! embedded {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("../web/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embedded! {
    "index.html" "style.css" "icon.svg" "main.js" "api.js" "dom.js" "format.js" "forms.js" "view.js"
    "chart.js" "scan.js" "pages/overview.js" "pages/topics.js" "pages/records.js" "pages/groups.js"
    "pages/transactions.js" "pages/cluster.js" "pages/access.js" "pages/settings.js" "pages/mirrors.js"
    "pages/queue.js"
    "pages/record.js" "pages/record-changes.js" "content.js" "table.js" "units.js" "pages/login.js"
    "deletions.js" "token.js" "vendor/uPlot.iife.min.js" "vendor/uPlot.min.css" "vendor/LICENSE"
};

pub(crate) fn find(path: &str) -> Option<Response> {
    let name = if path == "/" {
        "index.html"
    } else {
        path.strip_prefix("/console/")?
    };
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some(
        (
            [(header::CONTENT_TYPE, content_type)],
            FILES.iter().find(|it| it.0 == name)?.1,
        )
            .into_response(),
    )
}
