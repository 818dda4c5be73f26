//! Why a certificate is rejected, and what to do about it.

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
            "has an unsupported critical extension in its chain; reissue it without `critical` there"
        }
        other => return format!("is invalid ({other:?}); check it with `openssl verify`, and reissue it"),
    }
    .into()
}
