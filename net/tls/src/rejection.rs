//! Why a certificate is rejected, and what to do about it.

use aws_lc_sys as lc;
use rustls::{CertificateError, OtherError};
use webpki::Error;

pub(crate) const EXPIRED: &str =
    "has expired, or one of its CAs has; renew it, or correct the clock";
pub(crate) const NOT_VALID_YET: &str = "is not valid yet; wait, or correct the clock";

/// Continues a sentence that begins with the certificate.
pub(crate) fn cause_and_remedy(error: &Error) -> String {
    match error {
        Error::UnknownIssuer => {
            "is not signed by a trusted CA; trust its CA, which needs basicConstraints=CA:TRUE, or append \
             the intermediate CAs to the certificate"
        }
        Error::InvalidSignatureForPublicKey => {
            "is not signed by a trusted CA: the CA of that name has another key, or an RSA key of less \
             than 2048 bits; reissue it"
        }
        Error::CertExpired { .. } => EXPIRED,
        Error::CertNotValidYet { .. } => NOT_VALID_YET,
        Error::CaUsedAsEndEntity => {
            "is marked as a CA; reissue it with basicConstraints=CA:FALSE, or add it to the trust file"
        }
        Error::EndEntityUsedAsCa => {
            "is signed by a certificate that is no CA; reissue that one with basicConstraints=CA:TRUE"
        }
        Error::UnsupportedCertVersion => {
            "or an intermediate CA has X.509 version 1; reissue a server's certificate with \
             subjectAltName, and a CA's with basicConstraints=CA:TRUE"
        }
        Error::RequiredEkuNotFoundContext(_) => {
            "or one of its CAs does not allow client authentication; reissue it with \
             extendedKeyUsage=clientAuth"
        }
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "has a weak or unsupported signature in its chain, such as SHA-1 or DSA; reissue it with \
             SHA-256 and RSA or ECDSA"
        }
        Error::UnsupportedCriticalExtension => {
            "has a critical extension in its chain that Highwater cannot evaluate, such as \
             certificatePolicies or policyConstraints; reissue it without `critical` there, or if a CA has \
             the extension, add that CA to the trust file"
        }
        Error::NameConstraintViolation => {
            "or an intermediate CA has a DNS name or an IP address outside the name constraints of its \
             CAs; reissue it with permitted names"
        }
        Error::MalformedNameConstraint | Error::InvalidNetworkMaskConstraint => {
            "has a CA with a malformed name constraint; reissue that CA"
        }
        Error::PathLenConstraintViolated => {
            "has more intermediate CAs than the pathlen of one of them allows; get it from a higher CA"
        }
        Error::MaximumPathDepthExceeded => {
            "has more than the 6 intermediate CAs that Highwater follows; add one of them to the trust file"
        }
        other => return format!("is invalid ({other:?}); check it with `openssl verify`, and reissue it"),
    }
    .into()
}

/// Explains a code of AWS-LC about name constraints. Continues a sentence about the certificate.
pub(crate) fn violated_constraint(code: i32) -> &'static str {
    match code {
        lc::X509_V_ERR_PERMITTED_VIOLATION | lc::X509_V_ERR_EXCLUDED_VIOLATION => {
            "or an intermediate CA has a URI, an email address or a subject outside the name constraints \
             of its CAs; reissue it with permitted names"
        }
        lc::X509_V_ERR_UNSUPPORTED_CONSTRAINT_TYPE => {
            "has a type of name whose name constraints Highwater cannot evaluate, such as a UPN; reissue \
             it without that name"
        }
        lc::X509_V_ERR_UNSUPPORTED_NAME_SYNTAX => {
            "has a URI or an email address that Highwater cannot compare with the name constraints of its \
             CAs; use a host of letters, digits, hyphens and dots, and no colon in the path"
        }
        _ => {
            "has malformed extensions in its chain, or name constraints that Highwater cannot read; check \
             it with `openssl verify`"
        }
    }
}

/// Carries a message through rustls.
pub(crate) fn as_tls_error(message: String) -> rustls::Error {
    let error = Box::<dyn std::error::Error + Send + Sync>::from(message);
    CertificateError::Other(OtherError(error.into())).into()
}
